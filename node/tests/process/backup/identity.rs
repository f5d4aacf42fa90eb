//! Workload identity, against a mock of each cloud's token service and store.
//!
//! A client without the right settings would ask the real metadata address. So the test runs itself
//! again in a network namespace that has only loopback.

use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::http::StatusCode;
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::support::binary;

const IS_ISOLATED: &str = "IDENTITY_TEST_IS_ISOLATED";
const TEST: &str =
    "backup::identity::each_platforms_token_reaches_the_store_or_its_refusal_is_named";
/// It has the fields of all three clouds.
const TOKEN: &str = r#"{"access_token": "issued", "expires_in": 3600, "AccessKeyId": "issued",
    "SecretAccessKey": "secret", "Token": "session", "Expiration": "2099-01-01T00:00:00Z"}"#;

/// Lists the backups at `url`. Returns the output, and the credentials that the store received.
async fn list(url: &str, token_status: StatusCode) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let received = Arc::new(Mutex::new(String::new()));
    let seen = Arc::clone(&received);
    let mock = axum::Router::new().fallback(move |request: Request| async move {
        if !request.uri().path().starts_with("/bucket") {
            return (token_status, TOKEN);
        }
        *seen.lock().expect("a lock") = format!("{:?}", request.headers().get("authorization"));
        (StatusCode::FORBIDDEN, "")
    });
    tokio::spawn(axum::serve(listener, mock).into_future());
    let projected = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&projected, "projected").expect("written");
    let endpoint = format!("http://{address}");
    let mut command = Command::new(binary());
    command
        .args([
            "backups",
            "--workload-identity",
            "--url",
            url,
            "--endpoint",
            &endpoint,
        ])
        .env_clear()
        .env(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            format!("{endpoint}/v1/credentials"),
        )
        .env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", projected.path())
        .envs([
            ("GCE_METADATA_HOST", &address),
            ("GCE_METADATA_IP", &address),
        ])
        .env("AZURE_AUTHORITY_HOST", &endpoint)
        .env("AZURE_FEDERATED_TOKEN_FILE", projected.path())
        .envs(
            [
                "AZURE_CLIENT_ID",
                "AZURE_TENANT_ID",
                "AZURE_STORAGE_ACCOUNT",
            ]
            .map(|name| (name, "example")),
        );
    let output = command.output().await.expect("it starts");
    let credentials = received.lock().expect("a lock").clone();
    (format!("{output:?}"), credentials)
}

#[tokio::test]
async fn each_platforms_token_reaches_the_store_or_its_refusal_is_named() {
    if std::env::var_os(IS_ISOLATED).is_none() {
        let mut isolated = Command::new("unshare");
        isolated.args([
            "--net",
            "sh",
            "-c",
            r#"ip link set lo up && exec "$0" --exact "$1""#,
        ]);
        isolated
            .arg(std::env::current_exe().unwrap())
            .arg(TEST)
            .env(IS_ISOLATED, "1");
        let output = isolated.output().await.unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
            "{output:?}"
        );
        return;
    }
    for url in ["s3://bucket", "gs://bucket", "az://bucket"] {
        let (output, credentials) = list(url, StatusCode::OK).await;
        assert!(credentials.contains("issued"), "{url}: {output}");
        let (output, _) = list(url, StatusCode::NOT_FOUND).await;
        assert!(
            output.contains("the platform gave no credentials"),
            "{url}: {output}"
        );
    }
}
