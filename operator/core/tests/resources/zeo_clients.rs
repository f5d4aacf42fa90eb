//! Gives the client snippets and the certificates to the real ZEO, `ZConfig` and zodburi.

use std::fs;
use std::path::Path;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use standby_api::profile::Snippet;
use standby_operator_core::resources::pki::{Authority, Subject};
use standby_operator_core::resources::secret;
use standby_operator_core::resources::service::{self, Access};
use standby_venv::Venv;

use super::objects::{resource, valid};

const NODE: Subject<'static> = Subject::Node {
    cluster: "db",
    namespace: "shop",
    pod: "db-1",
};

fn spec(tls: &str) -> Value {
    json!({
        "interface": "Zeo",
        "storage": { "size": "1Gi" },
        "tls": { "client": tls },
        "zeo": { "storageName": "Main_1.fs" },
    })
}

fn mount(secret: &Secret, directory: &Path) {
    fs::create_dir(directory).expect("create the directory");
    for (key, value) in secret.data.iter().flatten() {
        fs::write(directory.join(key), &value.0).expect("write the file");
    }
}

/// Mounts a node's and the client's Secret as they are during a CA rotation, when two trusted CAs
/// have the same name. Returns the name of the client's Secret.
fn mount_secrets(root: &Path) -> String {
    let cluster = valid(&spec("Mutual"));
    let now = Timestamp::now();
    let new_authority = || Authority::new("db", "shop", now).expect("generate a CA");
    let stored = secret::authority(&cluster, &new_authority());
    let authority = Authority::from_secret(&stored).expect("load the CA");
    let issue = |subject| {
        let mut issued = authority.issue(subject, now).expect("issue a certificate");
        issued
            .ca_pem
            .insert_str(0, new_authority().certificate_pem());
        issued
    };
    mount(
        &secret::node(&cluster, "db-1", &issue(&NODE)),
        &root.join("node"),
    );
    let client = secret::leaf(
        &cluster,
        secret::client_name(&cluster.name),
        &issue(&Subject::Client),
    );
    mount(&client, &root.join("tls"));
    client.metadata.name.expect("the Secret has a name")
}

/// What a client that is configured with `snippet` must do.
fn expected(tls: &str, snippet: &Snippet) -> Value {
    let access = if snippet.read_only {
        Access::ReadOnly
    } else {
        Access::ReadWrite
    };
    json!({
        "host": format!("{}.shop.svc", service::name("db", access)),
        "port": service::port(&valid(&spec(tls)), access),
        "storage": "Main_1.fs",
        "readOnly": snippet.read_only,
        "blobs": true,
        "handshake": tls != "Disabled",
    })
}

#[test]
#[ignore = "needs Python"]
fn snippets_configure_real_clients_and_certificates_pass_strict_verification() {
    let root = tempfile::tempdir().expect("create a directory");
    let secret_name = mount_secrets(root.path());
    let venv = Venv::get("zodburi", include_str!("zeo_clients/requirements.txt"));
    let mut python = venv.expect("install ZEO and zodburi").python();
    python.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/resources/zeo_clients/configure.py"
    ));
    python.arg(root.path());
    let mut all_expected = Vec::new();
    for tls in ["Mutual", "ServerOnly", "Disabled"] {
        let cluster = resource("db", &spec(tls));
        let snippets = cluster.spec.interface.profile().client_snippets(&cluster);
        assert_eq!(snippets.len(), 4);
        let names_secret = snippets[0]
            .note
            .as_ref()
            .map(|note| note.contains(&secret_name));
        assert_eq!(names_secret, (tls != "Disabled").then_some(true));
        python.args(snippets.iter().map(|snippet| json!(snippet).to_string()));
        all_expected.extend(snippets.iter().map(|snippet| expected(tls, snippet)));
    }
    let output = python.output().expect("run Python");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let found: Vec<Value> = serde_json::from_slice(&output.stdout).expect("the output is JSON");
    assert_eq!(found, all_expected);
}
