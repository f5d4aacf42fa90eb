//! Runs the library's clients on scripted responses, mostly without sockets and with a paused clock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use futures::{TryStreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use object_store::ObjectStore;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{HttpRequestBody, HttpResponseBody};
use object_store::gcp::GoogleCloudStorageBuilder;
use standby_control::archive::{ACCESS_DENIED, STORE_UNREACHABLE};

use super::*;
use crate::Store;
use crate::limits::REQUEST_RETRIES_MAX;
use crate::store::clients::retry;
use crate::store::tests::{AWS, GOOGLE, open, options};

const CLOUDS: [&str; 3] = ["s3", "gs", "az"];
const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

/// The next responses.
#[derive(Clone, Debug, Default)]
struct Script(Arc<Mutex<VecDeque<Result<HttpResponse, HttpError>>>>);

#[async_trait::async_trait]
impl HttpService for Script {
    async fn call(&self, _: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.0.lock().unwrap().pop_front().expect("a response")
    }
}

impl HttpConnector for Script {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport(self.clone())))
    }
}

impl Script {
    fn push(&self, response: HttpResponse) {
        self.0.lock().unwrap().push_back(Ok(response));
    }

    /// More often than the library retries.
    fn throttle_then(&self, last: HttpResponse) {
        for status in [429, 503].repeat(REQUEST_RETRIES_MAX + 1) {
            self.push(response(status, "<Error><Code>SlowDown</Code></Error>"));
        }
        self.push(last);
    }

    fn left(&self) -> usize {
        self.0.lock().unwrap().len()
    }
}

fn scripted(cloud: &str) -> (Script, Store) {
    let script = Script::default();
    let url = format!("{cloud}://bucket");
    macro_rules! build {
        ($builder:expr) => {{
            let builder = $builder.with_url(&url).with_retry(retry());
            Arc::new(builder.with_http_connector(script.clone()).build().unwrap())
        }};
    }
    let client: Arc<dyn ObjectStore> = match cloud {
        "s3" => build!(
            AmazonS3Builder::new()
                .with_access_key_id("id")
                .with_secret_access_key("secret")
                .with_disable_bulk_delete(true)
        ),
        "gs" => build!(
            GoogleCloudStorageBuilder::new()
                .with_service_account_key(GOOGLE)
                .with_disable_bulk_delete(true)
        ),
        _ => build!(
            MicrosoftAzureBuilder::new()
                .with_account("account")
                .with_access_key("a2V5")
        ),
    };
    let store = open(options("s3://bucket"), &AWS).unwrap();
    (script, Store { client, ..store })
}

fn response(status: u16, body: &str) -> HttpResponse {
    http::Response::builder()
        .status(status)
        .header("etag", "1")
        .header("last-modified", DATE)
        .header("content-length", body.len())
        .body(body.to_owned().into())
        .unwrap()
}

fn with(mut response: HttpResponse, header: &'static str, value: &str) -> HttpResponse {
    response
        .headers_mut()
        .insert(header, value.parse().unwrap());
    response
}

fn reset() -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, std::io::Error::other("reset"))
}

/// The connection breaks after the first two bytes of the body.
fn interrupted(body: &'static str) -> HttpResponse {
    let frames = stream::iter([Ok(Frame::data(body[..2].into())), Err(reset())]);
    response(200, body).map(|_| HttpResponseBody::new(StreamBody::new(frames)))
}

fn deletion(cloud: &str, status: u16) -> HttpResponse {
    if cloud != "az" {
        return response(status, "");
    }
    let body = format!(
        "--b\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n\
         HTTP/1.1 {status} Text\r\nx-ms-version: 1\r\n\r\n--b--\r\n"
    );
    with(
        response(202, &body),
        "content-type",
        "multipart/mixed; boundary=b",
    )
}

fn page(cloud: &str, keys: &[&str], prefixes: &[&str], token: &str) -> HttpResponse {
    let each = |names: &[&str], entry: &str| -> String {
        names.iter().map(|name| entry.replace('%', name)).collect()
    };
    let body = if cloud == "az" {
        let blob = format!(
            "<Blob><Name>%</Name><Properties><Last-Modified>{DATE}</Last-Modified>\
             <Content-Length>1</Content-Length><Content-Type/></Properties></Blob>"
        );
        format!(
            "\u{feff}<?xml version=\"1.0\"?><EnumerationResults><Blobs>{}{}</Blobs>\
             <NextMarker>{token}</NextMarker></EnumerationResults>",
            each(keys, &blob),
            each(prefixes, "<BlobPrefix><Name>%</Name></BlobPrefix>")
        )
    } else {
        let object = "\n<Contents><Size>1</Size><Key>%</Key>\
                      <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>";
        format!(
            "<ListBucketResult><IsTruncated>{}</IsTruncated>{}{}\
             <NextContinuationToken>{token}</NextContinuationToken></ListBucketResult>",
            !token.is_empty(),
            each(keys, object),
            each(
                prefixes,
                "<CommonPrefixes><Prefix>%</Prefix></CommonPrefixes>"
            )
        )
    };
    response(200, &body)
}

async fn names(store: &Store) -> crate::Result<Vec<String>> {
    store
        .list("d")?
        .map_ok(|object| object.name)
        .try_collect()
        .await
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_request_outlasts_throttling_and_a_broken_connection() {
    for cloud in CLOUDS {
        let (script, store) = scripted(cloud);
        script.throttle_then(response(200, ""));
        store.put("a", "data".into()).await.unwrap();

        script.throttle_then(interrupted("data"));
        script.throttle_then(with(response(206, "ta"), "content-range", "bytes 2-3/4"));
        assert_eq!(store.get("a", 4).await.unwrap().unwrap(), "data");

        script.throttle_then(response(200, "data"));
        script.throttle_then(with(response(206, "data"), "content-range", "bytes 0-3/4"));
        let mut downloaded = Vec::new();
        store.download("a", &mut downloaded).await.unwrap();
        assert_eq!(downloaded, b"data");

        script.throttle_then(page(cloud, &["d/a"], &[], "next"));
        script.throttle_then(interrupted("<?xml"));
        script.throttle_then(page(cloud, &["d/b"], &[], ""));
        assert_eq!(names(&store).await.unwrap(), ["a", "b"]);

        script.0.lock().unwrap().push_back(Err(reset()));
        script.throttle_then(deletion(cloud, 202));
        store.delete("a").await.unwrap();
        assert_eq!(script.left(), 0, "{cloud}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_key_in_a_batch_counts_like_that_of_a_request() {
    for cloud in CLOUDS {
        let (script, store) = scripted(cloud);
        for status in [503, 503, 503, 429, 500, 202, 404, 403] {
            script.push(deletion(cloud, status));
        }
        store.delete("throttled").await.unwrap();
        store.delete("absent").await.unwrap();
        assert_eq!(
            store.delete("locked").await.unwrap_err().reason,
            ACCESS_DENIED
        );
    }
}

#[tokio::test(start_paused = true)]
async fn throttling_is_bounded_in_time_and_requests_whatever_the_store_asks_for() {
    for (retry_after, requests) in [
        ("0", 15..=35),
        (DATE, 15..=35),
        ("20", 4..=4),
        ("18446744073709551615", 2..=2),
    ] {
        let script = Script::default();
        let started = Instant::now();
        (0..100).for_each(|_| script.push(with(response(503, ""), "retry-after", retry_after)));
        let request = HttpRequest::new(HttpRequestBody::empty());
        let last = Transport(script.clone()).call(request).await.unwrap();
        assert_eq!(last.status(), 503);
        assert_eq!(started.elapsed().as_secs(), THROTTLED_MAX_MS / 1_000);
        assert!(requests.contains(&(100 - script.left())), "{retry_after}");
    }
}

#[tokio::test(start_paused = true)]
async fn stray_keys_are_skipped_and_never_taken_for_another_key() {
    let strays = [
        "d/", "d//a", "/d/a", "d/a/", "d/..", "d/./a", "d/\u{1}", "d/a&#xA;", "d/&#0;", "e/a",
    ];
    for cloud in CLOUDS {
        let (script, store) = scripted(cloud);
        script.push(page(cloud, &strays, &[], "next"));
        script.push(page(
            cloud,
            &["d/ä&amp;", "d//", "d/a ", "d/copy/a"],
            &[],
            "",
        ));
        assert_eq!(names(&store).await.unwrap(), ["ä&", "a ", "copy/a"]);

        let prefixes = ["/", "d//", "d/../", "d/sub/", "d/&#x1B;/"];
        script.push(page(cloud, &strays, &prefixes, ""));
        let crate::store::Listing { objects, dirs } = store.list_dir("d").await.unwrap();
        assert_eq!((objects.len(), dirs), (0, vec!["sub".to_owned()]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_doubtful_response_is_not_taken_for_a_complete_listing() {
    for (body, text) in [
        ("", "not a listing"),
        ("<Error><Code>SlowDown</Code></Error>", "SlowDown"),
        ("<ListAllMyBucketsResult/>", "--addressing"),
        ("<html><body>Sign in</body></html>", "Sign in"),
        ("<ListBucketResult><Contents>", "not valid XML"),
        ("<ListBucketResult>", "invalid list response"),
        (
            "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
            "ListObjectsV2",
        ),
    ] {
        let (script, store) = scripted("s3");
        (0..=REQUEST_RETRIES_MAX).for_each(|_| script.push(response(200, body)));
        let error = names(&store).await.unwrap_err();
        assert!(
            error.reason == STORE_UNREACHABLE && error.message.contains(text),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_token_is_not_taken_for_a_missing_bucket() {
    let (script, mut store) = scripted("az");
    // Without a key, the client asks for a token first. The script answers that request too.
    let builder = MicrosoftAzureBuilder::new()
        .with_url("az://bucket")
        .with_account("account");
    let builder = builder
        .with_msi_endpoint("http://127.0.0.1:1")
        .with_http_connector(script.clone());
    store.client = Arc::new(builder.build().unwrap());
    script.push(response(404, "no such identity"));
    let error = store.put("name", "bytes".into()).await.unwrap_err();
    assert_eq!(error.reason, ACCESS_DENIED, "{error}");
}

#[tokio::test]
async fn uploads_have_the_encryption_headers() {
    use tokio::io::AsyncReadExt as _;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut options = options("s3://bucket");
    options.endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    options.server_side_encryption = Some("aws:kms".into());
    options.kms_key_id = Some("alias/backups".into());
    let store = open(options, &AWS).unwrap();
    tokio::spawn(async move { store.put("name", "bytes".into()).await });
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap().into());
    }
    for header in [
        "x-amz-server-side-encryption: aws:kms",
        "aws-kms-key-id: alias/backups",
    ] {
        assert!(request.contains(header), "{request}");
    }
}

#[tokio::test]
async fn objects_are_deleted_without_a_bulk_request() {
    use tokio::io::AsyncReadExt as _;

    let google = [("service-account.json", GOOGLE)];
    for (url, files) in [("s3://bucket", &AWS[..]), ("gs://bucket", &google)] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut options = options(url);
        options.endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
        let store = open(options, files).unwrap();
        tokio::spawn(async move { store.delete("name").await });
        let accepted = tokio::time::timeout(Duration::from_secs(30), listener.accept()).await;
        let (mut stream, _) = accepted.unwrap().unwrap();
        let mut start = [0; 19];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&start), "DELETE /bucket/name");
    }
}
