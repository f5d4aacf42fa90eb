//! A client of etcd's JSON gateway that logs in, and repeats its calls through a failover.

use std::ops::Deref;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use standby_core::texts::etcd as texts;
use standby_diagnosis::client::Login;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::Outage;
use crate::limits::{RESPONSE_BYTES_MAX, SILENCE_TIMEOUT};
use crate::{Error, Primary, Result};

/// A byte string, which the gateway encodes in base64.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Binary(pub Vec<u8>);

impl Deref for Binary {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, out: S) -> std::result::Result<S::Ok, S::Error> {
        out.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(input: D) -> std::result::Result<Self, D::Error> {
        let decoded = STANDARD.decode(<&str>::deserialize(input)?);
        decoded.map(Self).map_err(D::Error::custom)
    }
}

/// The gateway writes 64-bit integers as strings.
fn integer<'de, D: Deserializer<'de>>(input: D) -> std::result::Result<i64, D::Error> {
    <&str>::deserialize(input)?
        .parse()
        .map_err(D::Error::custom)
}

#[derive(Deserialize)]
pub(super) struct Header {
    #[serde(default)]
    pub cluster_id: String,
    #[serde(deserialize_with = "integer")]
    pub revision: i64,
}

#[derive(Deserialize)]
pub(super) struct KeyValue {
    pub key: Binary,
    #[serde(default)]
    pub value: Binary,
    #[serde(deserialize_with = "integer")]
    pub mod_revision: i64,
    #[serde(default, deserialize_with = "integer")]
    pub lease: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Page {
    pub kvs: Vec<KeyValue>,
    pub more: bool,
    #[serde(deserialize_with = "integer")]
    pub count: i64,
}

#[derive(Deserialize)]
pub(super) struct Reply {
    pub header: Header,
    #[serde(default)]
    pub succeeded: bool,
    #[serde(default)]
    pub responses: Vec<Response>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Response {
    pub response_range: Page,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Status {
    #[serde(deserialize_with = "integer")]
    pub db_size: i64,
    #[serde(deserialize_with = "integer")]
    pub db_size_quota: i64,
    pub errors: Vec<String>,
}

pub(super) struct Gateway<P> {
    primary: P,
    login: Option<Login>,
    is_quiet: bool,
    session: Option<Session>,
    /// Whether a call has succeeded. Until then nothing is retried, because a failure is more likely
    /// a wrong setting than a failover.
    has_answered: bool,
    /// The number of connections that were lost.
    pub reconnects: u64,
}

struct Session {
    requests: SendRequest<Full<Bytes>>,
    token: Option<String>,
    /// Whether a response was not read to its end, after which the connection cannot be used again.
    is_spent: bool,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl<P: Primary> Gateway<P> {
    pub fn new(primary: P, login: Option<Login>, is_quiet: bool) -> Self {
        Self {
            primary,
            login,
            is_quiet,
            session: None,
            has_answered: false,
            reconnects: 0,
        }
    }

    /// Calls a path below `/v3/`. The request must be safe to repeat.
    pub async fn call<T: DeserializeOwned>(&mut self, path: &str, request: &Value) -> Result<T> {
        self.send(&format!("/v3/{path}"), request.to_string().into())
            .await
    }

    /// Sends a request, which is a GET if it has no body.
    pub async fn send<T: DeserializeOwned>(&mut self, path: &str, body: Bytes) -> Result<T> {
        let mut outage = Outage::new(self.is_quiet);
        loop {
            match self.attempt(path, body.clone()).await {
                Err(Error::Unavailable(cause)) if self.has_answered => {
                    self.session = None;
                    self.reconnects += 1;
                    outage.pause(cause).await?;
                }
                result => {
                    self.has_answered |= result.is_ok();
                    return result;
                }
            }
        }
    }

    async fn attempt<T: DeserializeOwned>(&mut self, path: &str, body: Bytes) -> Result<T> {
        let session = match self.session.take() {
            Some(session) if !session.is_spent && !session.requests.is_closed() => session,
            _ => self.open().await?,
        };
        self.session.insert(session).send(path, body).await
    }

    async fn open(&mut self) -> Result<Session> {
        #[derive(Deserialize)]
        struct Authenticated {
            token: String,
        }
        let socket = self.primary.connect().await.map_err(unavailable)?;
        let (requests, connection) = in_time(handshake(TokioIo::new(socket))).await?;
        let mut session = Session {
            requests,
            token: None,
            is_spent: false,
            _connection: AbortOnDropHandle::new(tokio::spawn(connection)),
        };
        if let Some(Login { user, password }) = &self.login {
            let body = json!({"name": user, "password": password}).to_string();
            session.token = match session.send("/v3/auth/authenticate", body.into()).await {
                Ok(Authenticated { token }) => Some(token),
                Err(Error::Failed(why)) if why.contains(texts::AUTH_NOT_ENABLED) => None,
                Err(error) => return Err(error),
            };
        }
        Ok(session)
    }
}

impl Session {
    async fn send<T: DeserializeOwned>(&mut self, path: &str, body: Bytes) -> Result<T> {
        let method = if body.is_empty() { "GET" } else { "POST" };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token);
        }
        let request = request.body(Full::new(body)).map_err(malformed)?;
        in_time(self.requests.ready()).await?;
        let response = in_time(self.requests.send_request(request)).await?;
        let (head, mut body) = response.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = in_time(async { body.frame().await.transpose() }).await? {
            let data = frame.into_data().unwrap_or_default();
            if bytes.len() + data.len() > RESPONSE_BYTES_MAX {
                self.is_spent = true;
                let why = format!("a response exceeds {RESPONSE_BYTES_MAX} bytes");
                return Err(Error::TooLarge(why));
            }
            bytes.extend_from_slice(&data);
        }
        if head.status != StatusCode::OK {
            return Err(failure(head.status, &bytes));
        }
        serde_json::from_slice(&bytes).map_err(malformed)
    }
}

fn unavailable(cause: impl std::fmt::Display) -> Error {
    Error::Unavailable(cause.to_string())
}

fn malformed(cause: impl std::fmt::Display) -> Error {
    Error::Failed(format!("the node sent an invalid response: {cause}"))
}

/// Awaits one step of an HTTP exchange. A failure or a long silence counts as an outage.
async fn in_time<T>(step: impl Future<Output = hyper::Result<T>>) -> Result<T> {
    let silent = |_| unavailable(format!("the node was silent for {SILENCE_TIMEOUT:?}"));
    let result = timeout(SILENCE_TIMEOUT, step).await.map_err(silent)?;
    result.map_err(unavailable)
}

/// Classifies an error response by its message, as etcd's clients do, because the codes are ambiguous.
fn failure(status: StatusCode, body: &[u8]) -> Error {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let message = body["message"].as_str().or(body["error"].as_str());
    let text = message.map_or_else(|| format!("the node answered {status}"), str::to_owned);
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    if status == StatusCode::NOT_FOUND {
        Error::Refused("the node has no JSON gateway; upgrade it".to_owned())
    } else if has(&[texts::MIRRORING]) {
        Error::Refused(text)
    } else if has(&[texts::COMPACTED]) {
        Error::Gone(text)
    } else if has(&[texts::SPACE_EXCEEDED]) {
        Error::NoSpace(text)
    } else if has(&[
        texts::TOO_MANY_OPERATIONS,
        texts::TOO_LARGE,
        texts::LARGER_THAN,
        texts::DOES_NOT_FIT,
    ]) {
        Error::TooLarge(text)
    } else if has(&[
        texts::PERMISSION_DENIED,
        texts::AUTH_FAILED,
        texts::USER_EMPTY,
    ]) {
        Error::Denied(text)
    } else if status == StatusCode::SERVICE_UNAVAILABLE || has(&[texts::TOO_MANY_REQUESTS]) {
        Error::Unavailable(text)
    } else if has(&[texts::INVALID_TOKEN, texts::AUTH_STORE_OLD]) {
        // This counts as an outage, because the next connection logs in again.
        Error::Unavailable(text)
    } else {
        Error::Failed(text)
    }
}
