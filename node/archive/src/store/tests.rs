//! Only the configuration is tested here: no test makes a request.

use standby_control::archive::INVALID_CONFIGURATION;
use standby_core::texts::store::{NO_CREDENTIALS, NO_KEYS};

use super::*;

pub(super) const AWS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "id"),
    ("AWS_SECRET_ACCESS_KEY", "secret\n"),
];
const ACCOUNT: (&str, &str) = ("AZURE_STORAGE_ACCOUNT", "account");
/// The library reads no key from an account that disables OAuth.
pub(super) const GOOGLE: &str =
    r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;

pub(super) fn options(url: &str) -> StoreOptions {
    StoreOptions {
        url: Some(url.to_owned()),
        endpoint: Some("http://127.0.0.1:1".to_owned()),
        ..StoreOptions::default()
    }
}

pub(super) fn open(mut options: StoreOptions, files: &[(&str, &str)]) -> Result<Store> {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    options.credentials_dir = (!files.is_empty()).then(|| dir.path().to_owned());
    Store::with_secrets(&options, options.secrets(&|_| None)?)
}

#[test]
fn each_cloud_is_configured_from_its_files() {
    for (url, files, client) in [
        ("s3://bucket/a/b/", &AWS[..], "AmazonS3(bucket)"),
        (
            "gs://bucket/a/b",
            &[("service-account.json", GOOGLE)],
            "GoogleCloudStorage(bucket)",
        ),
        (
            "az://bucket/a/b",
            &[ACCOUNT, ("AZURE_STORAGE_KEY", "a2V5")],
            "account: account, container: bucket",
        ),
        (
            "az://bucket/a/b",
            &[ACCOUNT, ("AZURE_STORAGE_SAS_TOKEN", "?sv=1&sig=2")],
            "container: bucket",
        ),
    ] {
        let store = open(options(url), files).unwrap();
        assert!(
            store.client.to_string().contains(client),
            "{}",
            store.client
        );
        assert_eq!(store.path("x/y").unwrap().as_ref(), "a/b/x/y");
    }
}

#[test]
fn only_workload_identity_builds_a_client_without_credentials() {
    for (url, lacking) in [
        ("s3://bucket", "AWS_ACCESS_KEY_ID"),
        ("gs://bucket", "service-account.json"),
        ("az://bucket", "AZURE_STORAGE_KEY"),
    ] {
        let mut options = options(url);
        let error = open(options.clone(), &[]).err().unwrap();
        assert!(error.message.contains(lacking), "{error}");
        options.workload_identity = true;
        options.endpoint = Some("https://account.blob.invalid".to_owned());
        assert!(
            open(options, &[])
                .unwrap()
                .client
                .to_string()
                .contains("bucket")
        );
    }
}

#[test]
fn credentials_come_from_the_environment_without_a_directory() {
    let options = options("s3://bucket");
    let secrets = options.secrets(&|name| name.starts_with("AWS_").then(|| "x".to_owned()));
    assert!(Store::with_secrets(&options, secrets.unwrap()).is_ok());
}

#[test]
fn the_region_comes_from_the_flag_or_else_from_the_environment() {
    let open = |flag: Option<&str>, region: &str, default: &str| {
        let mut options = options("s3://bucket");
        options.region = flag.map(str::to_owned);
        let variables = [("AWS_DEFAULT_REGION", default), ("AWS_REGION", region)];
        let environment = |name: &str| {
            let found = variables
                .iter()
                .chain(&AWS)
                .find(|(variable, _)| *variable == name);
            found.map(|(_, value)| value.trim().to_owned())
        };
        let store = Store::with_secrets(&options, options.secrets(&environment)?);
        store.map(|store| format!("{:?}", store.client))
    };
    for (flag, region, default, used) in [
        (Some("eu-west-1"), "not valid", "eu-west-3", "eu-west-1"),
        (None, "eu-west-2", "eu-west-3", "eu-west-2"),
        (None, "", "eu-west-3", "eu-west-3"),
        (None, "", "", "us-east-1"),
    ] {
        let client = open(flag, region, default).unwrap();
        assert!(client.contains(&format!("region: {used:?}")), "{client}");
    }
    let error = open(None, "not valid", "").unwrap_err();
    assert!(error.message.starts_with("AWS_REGION is"), "{error}");
}

#[test]
fn virtual_hosted_addressing_needs_s3_and_dns_names() {
    for (url, endpoint, text) in [
        ("gs://bucket", "http://localhost", "needs s3://"),
        (
            "s3://Bucket",
            "http://localhost",
            "the bucket is \"Bucket\"",
        ),
        ("s3://a..b", "http://localhost", "the bucket is \"a..b\""),
        ("s3://bucket", "http://127.0.0.1:1", "--endpoint is"),
        ("s3://bucket", "http://[::1]:1", "--endpoint is"),
    ] {
        let options = StoreOptions {
            addressing: Addressing::VirtualHosted,
            endpoint: Some(endpoint.to_owned()),
            ..options(url)
        };
        let error = open(options, &AWS).err().unwrap();
        assert!(
            error.reason == INVALID_CONFIGURATION && error.message.contains(text),
            "{error}"
        );
    }
}

#[test]
fn an_invalid_setting_is_named() {
    let empty = tempfile::tempdir().unwrap();
    let s3 = || options("s3://bucket");
    for (options, files, text) in [
        (
            options("ftp://bucket"),
            &AWS[..],
            "--url is \"ftp://bucket\"",
        ),
        (options("s3:///prefix"), &AWS, "--url"),
        (options("s3://bucket/../x"), &AWS, "--url"),
        (
            s3(),
            &AWS[..1],
            "lack AWS_SECRET_ACCESS_KEY; they have [\"AWS_ACCESS_KEY_ID\"]",
        ),
        (s3(), &[("AWS_ACCESS_KEY_ID", "a\nb")], "invalid characters"),
        (
            StoreOptions {
                endpoint: Some("s3.example.org".into()),
                ..s3()
            },
            &AWS,
            "--endpoint",
        ),
        (
            StoreOptions {
                region: Some("eu west".into()),
                ..s3()
            },
            &AWS,
            "--region",
        ),
        (
            StoreOptions {
                ca_dir: Some(empty.path().into()),
                ..s3()
            },
            &AWS,
            "--ca-dir",
        ),
        (
            StoreOptions {
                encryption_dir: Some(empty.path().join("x")),
                ..s3()
            },
            &AWS,
            "--encryption-dir",
        ),
        (
            options("gs://bucket"),
            &[("service-account.json", "{")],
            "cannot configure",
        ),
    ] {
        let error = open(options, files).err().unwrap();
        assert!(
            error.reason == INVALID_CONFIGURATION && error.message.contains(text),
            "{error}"
        );
    }
    let missing = open(options(&format!("{}/x", empty.path().display())), &[]);
    assert_eq!(missing.err().unwrap().reason, BUCKET_NOT_FOUND);
}

#[test]
fn an_empty_secret_is_reported_in_the_words_that_the_operator_knows() {
    let empty = tempfile::tempdir().unwrap();
    let message = |options, files| open(options, files).err().unwrap().message;
    let without_keys = StoreOptions {
        encryption_dir: Some(empty.path().into()),
        ..options("s3://bucket")
    };
    let keys = message(without_keys, &AWS[..]);
    assert!(
        keys.starts_with("--encryption-dir") && keys.ends_with(NO_KEYS),
        "{keys}"
    );
    let without_credentials = StoreOptions {
        credentials_dir: Some(empty.path().into()),
        ..options("s3://bucket")
    };
    let secrets = without_credentials.secrets(&|_| None).unwrap();
    let error = Store::with_secrets(&without_credentials, secrets)
        .err()
        .unwrap();
    assert!(error.message.contains(NO_CREDENTIALS), "{error}");
    let incomplete = message(options("s3://bucket"), &AWS[..1]);
    assert!(!incomplete.contains(NO_CREDENTIALS), "{incomplete}");
}

#[test]
fn a_missing_workload_identity_is_named() {
    let source = |workload_identity, variable: &str| {
        let options = StoreOptions {
            workload_identity,
            ..options("s3://bucket/db")
        };
        identity::source(&options, &|name| name == variable)
    };
    assert_eq!(source(false, ""), None);
    assert!(source(true, "").unwrap().starts_with("the host's own role"));
    assert_eq!(
        source(true, "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
        Some("EKS Pod Identity")
    );
}

#[test]
fn an_object_in_an_offline_tier_is_unreadable_and_no_fault_of_the_credentials() {
    let store = open(options("s3://bucket"), &AWS).unwrap();
    let body = |status, code| format!("status code: {status}: <Error><Code>{code}</Code></Error>");
    let path = String::new;
    for error in [
        object_store::Error::PermissionDenied {
            path: path(),
            source: body(403, "InvalidObjectState").into(),
        },
        object_store::Error::AlreadyExists {
            path: path(),
            source: body(409, "BlobArchived").into(),
        },
    ] {
        let error = store.error("read", "c/cluster", &error);
        let names_tier = error.message.contains("offline storage tier");
        assert!(error.is_unreadable() && names_tier, "{error}");
    }
}
