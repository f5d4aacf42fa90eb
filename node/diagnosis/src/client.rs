//! A client of the [endpoints](crate::endpoint).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::endpoint::{Message, Progress, Query};
use crate::limits::{MESSAGE_BYTES_MAX, MESSAGE_TIMEOUT};

/// An etcd user and its password.
#[derive(Clone)]
pub struct Login {
    /// The name.
    pub user: String,
    /// The password.
    pub password: String,
}

/// Why there is no result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The user is unknown or lacks the root role.
    #[error("{0}")]
    Denied(String),
    /// The node refused the request, or the work failed.
    #[error("{0}")]
    Failed(String),
    /// The connection broke or is silent, or the response is malformed.
    #[error("no complete response: {0}")]
    Broken(String),
}

fn broken(cause: impl std::fmt::Display) -> Error {
    Error::Broken(cause.to_string())
}

async fn in_time<T>(step: impl Future<Output = T>) -> Result<T, Error> {
    let silent = |_| broken(format!("the node was silent for {MESSAGE_TIMEOUT:?}"));
    timeout(MESSAGE_TIMEOUT, step).await.map_err(silent)
}

/// Requests `path` over `socket`, and passes each progress message to `show`.
///
/// Dropping the future closes the socket, which stops the work.
pub async fn fetch<T: DeserializeOwned>(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    path: &str,
    query: &Query,
    login: Option<&Login>,
    mut show: impl FnMut(Progress),
) -> Result<T, Error> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(socket));
    let (mut requests, connection) = handshake.await.map_err(broken)?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let mut request =
        Request::get(format!("{path}?{}", query.encode())).header(header::HOST, "localhost");
    if let Some(Login { user, password }) = login {
        let encoded = STANDARD.encode(format!("{user}:{password}"));
        request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(broken)?;
    let response = in_time(requests.send_request(request)).await?;
    let (head, mut body) = response.map_err(broken)?.into_parts();
    let is_denied = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&head.status);
    let mut line = Vec::new();
    while let Some(frame) = in_time(body.frame()).await? {
        let data = frame.map_err(broken)?.into_data().unwrap_or_default();
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.len() > MESSAGE_BYTES_MAX {
                return Err(broken(format!("a line exceeds {MESSAGE_BYTES_MAX} bytes")));
            }
            if !line.ends_with(b"\n") {
                continue;
            }
            match serde_json::from_slice(&std::mem::take(&mut line)).map_err(broken)? {
                Message::Progress(progress) => show(progress),
                Message::Result(result) => return Ok(result),
                Message::Error(error) if is_denied => return Err(Error::Denied(error)),
                Message::Error(error) => return Err(Error::Failed(error)),
            }
        }
    }
    Err(broken(format!("{} without a result", head.status)))
}
