//! A bucket in memory behind the XML API of S3 and GCS, with faults that real servers do not produce
//! on demand. It checks no signature.
//!
//! GCS has only this mock, because fake-gcs-server refuses the XML API's plain `PUT`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use bytes::Bytes;
use jiff::Timestamp;
use parking_lot::Mutex;
use standby_archive::limits::REQUEST_RETRIES_MAX;
use standby_testkit::s3::BUCKET;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::backup::bucket::Bucket;

/// Small, so that listings have several pages.
const PAGE_KEYS: usize = 5;
/// With this account the library asks for no token.
const GOOGLE: &str =
    r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;

type Parameters = BTreeMap<String, String>;

#[derive(Default)]
pub struct Contents {
    pub objects: BTreeMap<String, (Bytes, Timestamp)>,
    /// Their prefixes stay listed, as in a versioned bucket.
    pub deleted: BTreeSet<String>,
    /// Loses the response to the first upload of each key, and refuses further ones.
    pub is_locked: bool,
    /// Answers the read of a missing object with 403, as Ceph does for rights under a prefix.
    pub hides_missing: bool,
    /// Answers every read of an object with 403.
    pub denies_reads: bool,
    /// The keys of the refused uploads.
    pub refused: BTreeSet<String>,
    /// The number of coming requests that are throttled.
    pub throttled: usize,
    /// The `Host` headers of all requests.
    pub hosts: BTreeSet<String>,
}

pub struct Mock {
    pub contents: Arc<Mutex<Contents>>,
    pub port: u16,
    _server: AbortOnDropHandle<std::io::Result<()>>,
}

impl Mock {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let contents = Arc::default();
        let router = axum::Router::new()
            .route("/", any(serve))
            .route("/{*path}", any(serve))
            .with_state(Arc::clone(&contents));
        Self {
            contents,
            port: listener.local_addr().expect("bound").port(),
            _server: AbortOnDropHandle::new(tokio::spawn(
                axum::serve(listener, router).into_future(),
            )),
        }
    }

    pub fn bucket(&self, scheme: &str) -> Bucket {
        bucket_at(scheme, &format!("http://localhost:{}", self.port))
    }

    /// Throttles more requests than the library repeats.
    pub fn throttle(&self) {
        self.contents.lock().throttled = REQUEST_RETRIES_MAX + 2;
    }

    pub fn keys(&self) -> Vec<String> {
        self.contents.lock().objects.keys().cloned().collect()
    }
}

/// The prefix `db` at `endpoint`, with static keys.
pub fn bucket_at(scheme: &str, endpoint: &str) -> Bucket {
    let files = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("service-account.json", GOOGLE),
    ];
    bucket_with(scheme, endpoint, &files)
}

/// The credentials are `files`, in the scratch directory `credentials`.
pub fn bucket_with(scheme: &str, endpoint: &str, files: &[(&str, &str)]) -> Bucket {
    let mut bucket = Bucket::new();
    let credentials = bucket.scratch("credentials");
    fs::create_dir(&credentials).expect("create");
    for (name, text) in files {
        fs::write(credentials.join(name), text).expect("write");
    }
    bucket.flags = vec![
        format!("--url={scheme}://{BUCKET}/db"),
        format!("--endpoint={endpoint}"),
        format!("--credentials-dir={}", credentials.display()),
    ];
    bucket
}

async fn serve(
    State(contents): State<Arc<Mutex<Contents>>>,
    path: Option<Path<String>>,
    Query(query): Query<Parameters>,
    (method, headers): (Method, HeaderMap),
    body: Bytes,
) -> Response {
    let mut contents = contents.lock();
    let host = headers["host"].to_str().expect("text");
    contents.hosts.insert(host.to_owned());
    let path = path.map_or_default(|path| path.0);
    let (bucket, key) = match host.split_once(".localhost") {
        Some((bucket, _)) => (bucket, &*path),
        None => path.split_once('/').unwrap_or((&path, "")),
    };
    if contents.throttled > 0 {
        contents.throttled -= 1;
        return (StatusCode::SERVICE_UNAVAILABLE, "SlowDown").into_response();
    }
    match method {
        _ if bucket != BUCKET => (StatusCode::NOT_FOUND, "NoSuchBucket").into_response(),
        _ if key.is_empty() => contents.list(&query).into_response(),
        Method::PUT => (contents.put(key, body), [("etag", "1")]).into_response(),
        Method::DELETE => {
            contents.objects.remove(key);
            contents.deleted.insert(key.to_owned());
            StatusCode::NO_CONTENT.into_response()
        }
        _ => contents.get(key),
    }
}

impl Contents {
    pub fn put(&mut self, key: &str, body: Bytes) -> StatusCode {
        if self.is_locked && self.objects.contains_key(key) {
            self.refused.insert(key.to_owned());
            return StatusCode::FORBIDDEN;
        }
        self.objects
            .insert(key.to_owned(), (body, Timestamp::now()));
        if self.is_locked {
            StatusCode::GATEWAY_TIMEOUT
        } else {
            StatusCode::OK
        }
    }

    fn get(&self, key: &str) -> Response {
        if self.denies_reads || (self.hides_missing && !self.objects.contains_key(key)) {
            return (StatusCode::FORBIDDEN, "AccessDenied").into_response();
        }
        let Some((body, time)) = self.objects.get(key) else {
            return (StatusCode::NOT_FOUND, "NoSuchKey").into_response();
        };
        let time = time.strftime("%a, %d %b %Y %T GMT").to_string();
        ([("etag", "1"), ("last-modified", &time)], body.clone()).into_response()
    }

    fn list(&self, query: &Parameters) -> String {
        let parameter = |name| query.get(name).map_or("", String::as_str);
        let prefix = parameter("prefix");
        let mut entries = BTreeMap::new();
        let keys = self.objects.keys().chain(&self.deleted);
        for key in keys.filter(|key| key.starts_with(prefix)) {
            let slash = key[prefix.len()..].find('/');
            if let Some(slash) = slash.filter(|_| parameter("delimiter") == "/") {
                let dir = &key[..=prefix.len() + slash];
                let entry = format!("<CommonPrefixes><Prefix>{dir}</Prefix></CommonPrefixes>");
                entries.insert(dir, entry);
            } else if let Some((body, time)) = self.objects.get(key) {
                let entry = format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>{time}</LastModified></Contents>",
                    body.len()
                );
                entries.insert(key, entry);
            }
        }
        let mut rest = entries.range(parameter("continuation-token")..);
        let page: String = rest
            .by_ref()
            .take(PAGE_KEYS)
            .map(|(_, xml)| &**xml)
            .collect();
        let next = rest.next().map_or("", |(key, _)| key);
        format!(
            "<ListBucketResult>{page}<NextContinuationToken>{next}</NextContinuationToken>\
             </ListBucketResult>"
        )
    }
}
