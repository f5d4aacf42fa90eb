//! The gateway's HTTP responses, and its errors in etcd's format.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, Version, header};
use http_body_util::Full;
use serde_json::Value;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::server::not_primary::{self, NotPrimary};

/// Builds the response to one request.
#[derive(Clone, Copy)]
pub(super) struct Reply {
    is_http1: bool,
}

impl Reply {
    pub(super) fn to(version: Version) -> Self {
        Self {
            is_http1: version < Version::HTTP_2,
        }
    }

    pub(super) fn success(body: Body) -> Response<Body> {
        let mut response = Response::new(body);
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(header::CONTENT_TYPE, json);
        response
    }

    /// The error of a call with one response. etcd has dropped `error`, but APISIX reads it.
    pub(super) fn error(self, status: &Status) -> Response<Body> {
        self.failure(status, |status| {
            let code = i32::from(code(status));
            let text = Value::from(status.message());
            format!(r#"{{"error":{text},"code":{code},"message":{text}}}"#).into()
        })
    }

    /// The error of a stream that has had no response.
    pub(super) fn stream_error(self, status: &Status) -> Response<Body> {
        self.failure(status, error_line)
    }

    fn failure(self, status: &Status, body: impl FnOnce(&Status) -> Bytes) -> Response<Body> {
        let mut response = Self::success(Body::empty());
        *response.status_mut() = http_status(code(status));
        let headers = response.headers_mut();
        if status.code() == Code::Unauthenticated
            && let Ok(text) = HeaderValue::from_str(status.message())
        {
            headers.insert(header::WWW_AUTHENTICATE, text);
        }
        if not_primary::is_refusal(status) {
            // The next connection may reach the primary.
            if self.is_http1 {
                headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response.extensions_mut().insert(NotPrimary);
        }
        response.map(|_| Body::new(Full::new(body(status))))
    }
}

/// The last line of a stream that fails. etcd has dropped the last three fields, but without them
/// APISIX reconnects in a tight loop.
pub(super) fn error_line(status: &Status) -> Bytes {
    let http = http_status(code(status));
    let code = i32::from(code(status));
    let text = Value::from(status.message());
    let reason = http.canonical_reason().unwrap_or_default();
    let http = http.as_u16();
    let legacy = format!(r#""grpc_code":{code},"http_code":{http},"http_status":"{reason}""#);
    format!("{{\"error\":{{\"code\":{code},\"message\":{text},{legacy}}}}}\n").into()
}

/// A follower's refusal becomes `Unavailable`, because no JSON client retries a 400.
fn code(status: &Status) -> Code {
    if not_primary::is_refusal(status) {
        Code::Unavailable
    } else {
        status.code()
    }
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Cancelled => StatusCode::from_u16(499).expect("499 has three digits"),
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
    }
}
