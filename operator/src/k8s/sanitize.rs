//! Makes every object from the API server safe to parse.
//!
//! The API server stores objects that `kube` cannot parse, or only in gigabytes of memory, and one of
//! them would fail a whole list. So each response passes through here as JSON text, one object at a
//! time. An ordinary object is not changed. In any other, times out of range are replaced, and the
//! fields that are too deep or too large are left out and named in an annotation.

mod object;
mod scanner;
mod splitter;

use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Bytes, Frame};
use kube::Client;
use kube::client::{Body, ClientBuilder};
use tower::util::MapResponseLayer;
use tower::{BoxError, Service};

pub use self::object::ANNOTATION_OMITTED;
use self::splitter::Splitter;

/// Builds a client whose successful responses are sanitized.
pub fn client<S, B>(builder: ClientBuilder<S>) -> Client
where
    S: Service<Request<Body>, Response = Response<B>> + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Into<BoxError>,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let sanitize = |response: Response<B>| {
        // An error may be plain text from a proxy.
        let mut splitter = response.status().is_success().then(Splitter::default);
        response.map(|body| {
            body.map_frame(move |frame: Frame<Bytes>| match &mut splitter {
                Some(splitter) => frame.map_data(|data| Bytes::from(splitter.push(&data))),
                None => frame,
            })
        })
    };
    builder.with_layer(&MapResponseLayer::new(sanitize)).build()
}

#[cfg(test)]
mod tests;
