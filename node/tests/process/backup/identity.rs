//! Workload identity, against a mock of each cloud's token service and store.
//!
//! A client without the right settings would ask the real metadata address. So the test runs itself
//! again in a network namespace that has only loopback.

use std::path::Path;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::http::StatusCode;
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio_rustls::TlsAcceptor;

use crate::support::binary;

const IS_ISOLATED: &str = "IDENTITY_TEST_IS_ISOLATED";
const TEST: &str =
    "backup::identity::each_platforms_token_reaches_the_store_or_its_refusal_is_named";
/// It has the fields of all three clouds.
const TOKEN: &str = r#"{"access_token": "issued", "expires_in": 3600, "AccessKeyId": "issued",
    "SecretAccessKey": "secret", "Token": "session", "Expiration": "2099-01-01T00:00:00Z"}"#;
const STS_TOKEN: &str = "<Response><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>issued</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
    <SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></Response>";
/// The pod's own token.
const PROJECTED: &str = "token-of-the-pod";

/// Puts TLS in front of `mock`, because STS is never asked without it. Returns the URL.
async fn serve_with_tls(mock: String, ca_dir: &Path) -> anyhow::Result<String> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(ca_dir.join("ca.crt"), issued.cert.pem())?;
    let key = PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(
        rustls::crypto::aws_lc_rs::default_provider(),
    ))
    .with_safe_default_protocol_versions()?
    .with_no_client_auth()
    .with_single_cert(vec![issued.cert.der().clone()], key.into())?;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("https://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (handshake, mock) = (acceptor.accept(client), TcpStream::connect(mock.clone()));
            tokio::spawn(async {
                tokio::io::copy_bidirectional(&mut handshake.await?, &mut mock.await?).await
            });
        }
    });
    Ok(url)
}

/// Lists the backups at `url`. Returns the output, and the credentials that the store received.
async fn list(url: &str, has_iam_role: bool, token_status: StatusCode) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let received = Arc::new(Mutex::new(String::new()));
    let seen = Arc::clone(&received);
    let mock = axum::Router::new().fallback(move |request: Request| async move {
        if !request.uri().path().starts_with("/bucket") {
            return (token_status, if has_iam_role { STS_TOKEN } else { TOKEN });
        }
        *seen.lock().expect("a lock") = format!("{:?}", request.headers().get("authorization"));
        (StatusCode::FORBIDDEN, "")
    });
    tokio::spawn(axum::serve(listener, mock).into_future());
    let projected = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&projected, PROJECTED).expect("written");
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
    let ca_dir = tempfile::tempdir().expect("a directory");
    if has_iam_role {
        let sts = serve_with_tls(address, ca_dir.path())
            .await
            .expect("a server");
        command
            .arg("--ca-dir")
            .arg(ca_dir.path())
            .env("AWS_ENDPOINT_URL_STS", sts)
            .env("AWS_ROLE_ARN", "example")
            .env("AWS_WEB_IDENTITY_TOKEN_FILE", projected.path());
    }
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
    for (url, has_iam_role) in [
        ("s3://bucket", true),
        ("s3://bucket", false),
        ("gs://bucket", false),
        ("az://bucket", false),
    ] {
        let (output, credentials) = list(url, has_iam_role, StatusCode::OK).await;
        assert!(credentials.contains("issued"), "{url}: {output}");
        let (output, _) = list(url, has_iam_role, StatusCode::NOT_FOUND).await;
        assert!(
            output.contains("the platform gave no credentials") && !output.contains(PROJECTED),
            "{url}: {output}"
        );
    }
}
