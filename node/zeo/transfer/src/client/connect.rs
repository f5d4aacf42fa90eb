//! Establishes a connection: socket, TLS, handshake and registration.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use standby_zeo_protocol::limits::HANDSHAKE_BYTES_MAX;
use standby_zeo_protocol::{Decoder, Encoding, frame};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use super::{Client, ClientError};
use crate::limits::TIMEOUT;

/// How to connect.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// The storage's name; `1` by default.
    pub storage: String,
    /// Register as a read-only client.
    pub read_only: bool,
    /// How long to wait while the server neither reads nor writes.
    pub timeout: Duration,
    /// Use TLS.
    pub tls: Option<Tls>,
    /// The encoding to answer the greeting with; by default the server's.
    pub encoding: Option<Encoding>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            storage: "1".into(),
            read_only: false,
            timeout: TIMEOUT,
            tls: None,
            encoding: None,
        }
    }
}

impl ClientOptions {
    /// The defaults for a read-only client.
    pub fn read_only() -> Self {
        Self {
            read_only: true,
            ..Self::default()
        }
    }
}

/// The client's TLS settings.
#[derive(Debug, Clone)]
pub struct Tls {
    /// The trusted authorities and the client's certificate.
    pub config: Arc<ClientConfig>,
    /// The name that the server's certificate must have.
    pub server_name: ServerName<'static>,
}

impl Tls {
    /// Builds the settings from PEM. `identity` is the client's certificate chain and its key.
    pub fn from_pem(
        ca: &[u8],
        identity: Option<(&[u8], &[u8])>,
        server_name: &str,
    ) -> Result<Self, ClientError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(ca, "the CA")? {
            roots.add(certificate).map_err(invalid("the CA"))?;
        }
        let builder = ClientConfig::builder().with_root_certificates(roots);
        let config = match identity {
            Some((chain, key)) => {
                let chain = certificates(chain, "the client certificate")?;
                let key = PrivateKeyDer::from_pem_slice(key).map_err(invalid("the client key"))?;
                builder
                    .with_client_auth_cert(chain, key)
                    .map_err(invalid("the client key"))?
            }
            None => builder.with_no_client_auth(),
        };
        let server_name = server_name
            .to_owned()
            .try_into()
            .map_err(invalid("the server name"))?;
        Ok(Self {
            config: Arc::new(config),
            server_name,
        })
    }
}

fn invalid<E: ToString>(what: &str) -> impl FnOnce(E) -> ClientError {
    move |error| ClientError::Tls(format!("{what}: {}", error.to_string()))
}

fn certificates(pem: &[u8], what: &str) -> Result<Vec<CertificateDer<'static>>, ClientError> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(invalid(what))?;
    if found.is_empty() {
        Err(invalid(what)("no PEM certificate found"))
    } else {
        Ok(found)
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

async fn dial(address: &str, tls: Option<&Tls>) -> io::Result<Box<dyn Stream>> {
    let stream: Box<dyn Stream> = if address.contains('/') {
        Box::new(UnixStream::connect(address).await?)
    } else {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Box::new(stream)
    };
    let Some(Tls {
        config,
        server_name,
    }) = tls.cloned()
    else {
        return Ok(stream);
    };
    Ok(Box::new(
        TlsConnector::from(config)
            .connect(server_name, stream)
            .await?,
    ))
}

impl Client {
    /// Connects to `HOST:PORT`, or to a Unix socket if the address has a slash, and registers.
    pub async fn connect(
        address: impl std::fmt::Display,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let address = address.to_string();
        let stream = tokio::time::timeout(options.timeout, dial(&address, options.tls.as_ref()))
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|cause| ClientError::Connect { address, cause })?;
        Self::over(stream, options).await
    }

    /// Registers over an established stream. `options.tls` is not used.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Sync + 'static,
        options: &ClientOptions,
    ) -> Result<Self, ClientError> {
        let (reader, writer) = tokio::io::split(stream);
        let mut client = Self {
            reader: Box::new(reader),
            writer: Box::new(writer),
            input: BytesMut::new(),
            output: BytesMut::new(),
            unflushed: false,
            timeout: options.timeout,
            encoding: Encoding::Pickle,
            decoder: Decoder::for_client(Encoding::Pickle),
            last_id: 0,
            replies: HashMap::new(),
            invalidations: VecDeque::new(),
            blob_chunks: None,
        };
        let offered = client.greeting().await.map_err(ClientError::Greeting)?;
        client.encoding = options.encoding.unwrap_or(offered);
        client.decoder = Decoder::for_client(client.encoding);
        frame::write(&mut client.output, client.encoding.handshake());
        client
            .call("register", (&options.storage, options.read_only))
            .await?;
        Ok(client)
    }

    async fn greeting(&mut self) -> Result<Encoding, String> {
        loop {
            match frame::split(&mut self.input, HANDSHAKE_BYTES_MAX) {
                Ok(Some(greeting)) => {
                    return Encoding::from_handshake(&greeting)
                        .ok_or_else(|| format!("it offers \"{}\"", greeting.escape_ascii()));
                }
                Ok(None) => self.transfer().await.map_err(|error| error.to_string())?,
                Err(_) => return Err("it speaks another protocol".into()),
            }
        }
    }
}
