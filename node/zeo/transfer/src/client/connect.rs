//! Establishes a connection: socket, TLS, handshake and registration.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use standby_interface::tls::{Origin, PemError, PemFile, Roots, ServerVerifier};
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
        const INVALID: &str = "invalid TLS configuration";
        let file = |name: &str, pem| PemFile::new(INVALID, name.into(), pem);
        let invalid = |error: PemError| ClientError::Tls(error.to_string());
        let verifier = ServerVerifier {
            roots: Roots::of(&file("the CA's file", ca), Origin::User).map_err(invalid)?,
            admits_nameless: true,
        };
        let mut config = verifier.into_config();
        if let Some((chain, key)) = identity {
            let chain = file("the client's certificate file", chain);
            let identity = chain.with_key(&file("the client's key file", key));
            let identity = SingleCertAndKey::from(identity.map_err(invalid)?);
            config.client_auth_cert_resolver = Arc::new(identity);
        }
        let server_name = ServerName::try_from(server_name.to_owned())
            .map_err(|error| ClientError::Tls(format!("{INVALID}: the server name: {error}")))?;
        Ok(Self {
            config: Arc::new(config),
            server_name,
        })
    }
}

/// A connection to a node, after any TLS handshake.
pub trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

async fn dial(address: &str, tls: Option<&Tls>) -> io::Result<Box<dyn Socket>> {
    let stream: Box<dyn Socket> = if address.contains('/') {
        Box::new(UnixStream::connect(address).await?)
    } else {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Box::new(stream)
    };
    let Some(tls) = tls.cloned() else {
        return Ok(stream);
    };
    let connecting = TlsConnector::from(tls.config).connect(tls.server_name, stream);
    Ok(Box::new(connecting.await?))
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
