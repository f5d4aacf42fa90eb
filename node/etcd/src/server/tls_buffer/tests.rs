use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector, client};

use super::*;
use crate::limits::FRAMES_DEFAULT_BYTES;

const SOCKET_BYTES: usize = 4 << 10;

async fn connect(
    memory: &Memory,
) -> (
    GrowingTlsBuffer<DuplexStream>,
    client::TlsStream<DuplexStream>,
) {
    let issued = rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let server = standby_interface::tls::server_builder()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.der().clone()], key.into())
        .unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    let client = standby_interface::tls::client_builder()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (near, far) = duplex(SOCKET_BYTES);
    let (server, client) = tokio::try_join!(
        TlsAcceptor::from(Arc::new(server)).accept(near),
        TlsConnector::from(Arc::new(client)).connect("node".try_into().unwrap(), far),
    )
    .unwrap();
    (GrowingTlsBuffer::new(server, memory.clone()), client)
}

#[tokio::test]
async fn the_buffer_is_large_only_while_it_is_counted() {
    let memory = Memory::default();
    let half_share = usize::try_from(FRAMES_DEFAULT_BYTES / 2).unwrap();
    let _others = memory.count_frame(half_share - 1);
    let (mut server, mut client) = connect(&memory).await;
    let sent: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();

    // The client does not read yet.
    assert_eq!(server.write(&sent).await.unwrap(), COALESCED_WRITE_BYTES);
    assert!(!memory.has_large_frames());

    let mut received = vec![0; COALESCED_WRITE_BYTES];
    tokio::try_join!(server.flush(), client.read_exact(&mut received)).unwrap();
    assert!(sent.starts_with(&received));
    assert!(memory.has_large_frames());

    let _last_byte = memory.count_frame(1);
    assert_eq!(server.write(&sent).await.unwrap(), TLS_BUFFER_BYTES);
}
