use rustls::pki_types::pem::PemObject as _;
use standby_testkit::Ca;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::tls::{ClientVerifier, Origin, PemFile, Roots};

fn trusting(cas: &[&Ca]) -> Arc<dyn ClientCertVerifier> {
    let bundle: String = cas.iter().map(|ca| ca.own.0.as_str()).collect();
    let file = PemFile::new("--flag", "ca.crt".into(), bundle.as_bytes());
    Arc::new(ClientVerifier::new(Roots::of(&file, Origin::User).unwrap()))
}

/// The server's and the client's end of a connection with a certificate of `ca`.
fn connect(trust: &Trust, ca: &Ca) -> (Guarded<DuplexStream>, DuplexStream) {
    let leaf = CertificateDer::from_pem_slice(ca.issue(1, "client", &[]).0.as_bytes()).unwrap();
    let (server, client) = tokio::io::duplex(16);
    (trust.guard(server, vec![leaf]), client)
}

#[tokio::test]
async fn only_the_connections_of_a_removed_ca_are_closed() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let trust = Trust::default();
    let ((mut leaked, _open), (mut kept, _other)) = (connect(&trust, &old), connect(&trust, &new));
    trust.replace(&trusting(&[&old, &new]));
    leaked.write_all(b"a").await.unwrap();

    let waiting_reader = tokio::spawn(async move { leaked.read_u8().await });
    tokio::task::yield_now().await;
    trust.replace(&trusting(&[&new]));
    let error = waiting_reader.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    kept.write_all(b"a").await.unwrap();
}

#[tokio::test]
async fn a_handshake_that_overlaps_the_change_is_closed_too() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let trust = Trust::default();
    trust.replace(&trusting(&[&new]));
    let (mut late, _open) = connect(&trust, &old);
    assert!(late.write_all(b"a").await.is_err());
}

#[test]
fn closed_connections_are_forgotten() {
    let trust = Trust::default();
    for _ in 0..1_000 {
        drop(trust.guard((), Vec::new()));
    }
    assert!(trust.registry.lock().clients.len() < 10);
}
