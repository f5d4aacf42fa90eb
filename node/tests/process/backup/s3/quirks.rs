//! Stores that throttle, hold stray keys, forbid overwriting, or have a self-signed certificate.

use std::fs;
use std::sync::Arc;

use etcd_client::Client;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::PrivateKeyDer;
use standby_control::archive::{ACCESS_DENIED, ARCHIVE_NOT_FOUND, STORE_UNREACHABLE, VERIFIED};
use standby_testkit::s3::BUCKET;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::mock::{Mock, bucket_at};
use super::{NO_RETENTION, assert_retention_deletes_log};
use crate::backup::bucket::{Outcome, archived, time_between_writes};
use crate::support::{assert_holds, create_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_virtual_hosted_bucket_is_archived_and_restored_through_throttling() {
    let mock = Mock::start().await;
    let mut bucket = mock.bucket("s3");
    bucket.flags.push("--addressing=virtual-hosted".to_owned());
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    mock.throttle();
    create_all(&mut writer, 0..5).await;
    archiver.catch_up(&cluster).await.expect("archived");
    assert!(!archiver.log().contains("SlowDown"), "{}", archiver.log());
    drop(archiver);
    mock.throttle();
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 5).await;
    let host = format!("{BUCKET}.localhost:{}", mock.port);
    assert_eq!(mock.contents.lock().hosts, [host].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_read_counts_as_a_missing_object_only_if_the_listing_lacks_it() {
    let mock = Mock::start().await;
    mock.contents.lock().hides_missing = true;
    let bucket = mock.bucket("s3");
    let (cluster, archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..5).await;
    archiver.catch_up(&cluster).await.expect("archived");
    drop(archiver);
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 5).await;

    mock.contents.lock().denies_reads = true;
    let denied = bucket
        .run::<Client>("restore", &["--name=db-1", "--cluster-id=new"])
        .await;
    denied.assert(ACCESS_DENIED, "cannot read");
}

/// Odd keys in each directory above `key`, and keys that resemble it.
fn strays_around(key: &str) -> Vec<String> {
    let (dir, name) = key.rsplit_once('/').expect("a directory");
    let mut strays = vec![
        format!("{key}/"),
        format!("{key}.bak"),
        format!("{dir}//{name}"),
        format!("{dir}/copy/{name}"),
    ];
    for (slash, _) in key.match_indices('/') {
        let odd = ["", "/", "../x", "\u{1}", "notes.txt"];
        strays.extend(odd.map(|odd| format!("{}{odd}", &key[..=slash])));
    }
    strays
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stray_keys_and_empty_prefixes_hold_no_log_and_are_not_deleted() {
    let mock = Mock::start().await;
    let bucket = mock.bucket("s3");
    let (cluster, mut archiver, mut writer) = archived::<Client>(&bucket, 1, &NO_RETENTION).await;
    create_all(&mut writer, 0..5).await;
    archiver.catch_up(&cluster).await.expect("archived");
    let mut strays: Vec<_> = mock
        .keys()
        .iter()
        .flat_map(|key| strays_around(key))
        .collect();
    strays.push("db/another-tool/cluster".to_owned());
    for stray in &strays {
        mock.contents.lock().put(stray, "stray".into());
    }
    let own = async || {
        mock.keys()
            .into_iter()
            .filter(|key| !strays.contains(key))
            .collect()
    };
    assert_retention_deletes_log(&cluster, &mut archiver, &mut writer, own).await;
    drop(archiver);
    let keys = mock.keys();
    strays.retain(|stray| !keys.contains(stray));
    assert!(strays.is_empty(), "deleted: {strays:?}");
    bucket
        .run::<Client>("verify", &[])
        .await
        .assert(VERIFIED, "equals");
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 15).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_forbids_overwriting_and_loses_responses_is_archived_without_a_failure() {
    let mock = Mock::start().await;
    mock.contents.lock().is_locked = true;
    let bucket = mock.bucket("gs");
    let (cluster, mut archiver, mut writer) = archived::<Client>(&bucket, 1, &[]).await;
    create_all(&mut writer, 0..5).await;
    archiver.take_base().await.expect("a base backup");
    archiver.catch_up(&cluster).await.expect("archived");
    for _ in 0..2 {
        time_between_writes(&archiver).await;
        bucket
            .run::<Client>("verify", &[])
            .await
            .assert(VERIFIED, "equals");
    }
    assert!(
        !archiver.log().contains("cannot write"),
        "{}",
        archiver.log()
    );
    assert_holds::<Client>(&bucket.restore::<Client>(&[], 1).await, 0, 5).await;
    let refused = &mock.contents.lock().refused;
    for kind in ["/cluster", "/log/", "/tip", ".manifest", ".verified"] {
        assert!(refused.iter().any(|key| key.contains(kind)), "{kind}");
    }
}

/// Marked as a CA, like those of `openssl req -x509`.
fn self_signed(name: &str, from_year: i32, until_year: i32, key: &KeyPair) -> Certificate {
    let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_before = date_time_ymd(from_year, 1, 1);
    params.not_after = date_time_ymd(until_year, 1, 1);
    params.self_signed(key).expect("sign")
}

/// Restores from an empty store that presents `served` and signs with `key`.
async fn restore_trusting(trusted: &Certificate, served: &Certificate, key: &KeyPair) -> Outcome {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let key = provider.key_provider.load_private_key(key).expect("a key");
    let identity = SingleCertAndKey::from(CertifiedKey::new(vec![served.der().clone()], key));
    let config = rustls::ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .expect("supported")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(identity));
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let mock = Mock::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let address = listener.local_addr().expect("bound");
    let port = mock.port;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            tokio::spawn(async move {
                let mut plain = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::io::copy_bidirectional(&mut handshake.await?, &mut plain).await
            });
        }
    });
    let bucket = bucket_at("s3", &format!("https://{address}"));
    let ca = bucket.scratch("ca");
    fs::create_dir(&ca).expect("create");
    fs::write(ca.join("ca.crt"), trusted.pem()).expect("write");
    let flag = format!("--ca-dir={}", ca.display());
    bucket.run::<Client>("restore", &[&flag]).await
}

#[tokio::test]
async fn a_configured_certificate_is_accepted_with_its_name_validity_and_key() {
    let [key, other_key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let valid = self_signed("127.0.0.1", 2000, 4000, &key);
    let accepted = restore_trusting(&valid, &valid, &key).await;
    accepted.assert(ARCHIVE_NOT_FOUND, "holds no archive");

    let other = self_signed("127.0.0.1", 2000, 4000, &other_key);
    let misnamed = self_signed("localhost", 2000, 4000, &key);
    let expired = self_signed("127.0.0.1", 2000, 2001, &key);
    let early = self_signed("127.0.0.1", 3999, 4000, &key);
    let refusals = [
        (&valid, &other, &other_key, "BadSignature"),
        (&valid, &valid, &other_key, "BadSignature"),
        (&misnamed, &misnamed, &key, "not valid for name"),
        (&expired, &expired, &key, "Expired"),
        (&early, &early, &key, "NotValidYet"),
    ];
    let refusals = refusals.map(|(trusted, served, key, text)| async move {
        let refused = restore_trusting(trusted, served, key).await;
        refused.assert(STORE_UNREACHABLE, text);
    });
    futures::future::join_all(refusals).await;
}

#[tokio::test]
async fn a_certificate_that_is_marked_as_a_ca_is_accepted_from_a_trusted_issuer() {
    let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let ca = self_signed("ca", 2000, 4000, &ca_key);
    // It has the same default subject as `ca`.
    let issuer = Issuer::new(CertificateParams::default(), ca_key);
    let signed = |name: &str| {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.signed_by(&key, &issuer).expect("sign")
    };
    let accepted = restore_trusting(&ca, &signed("127.0.0.1"), &key).await;
    accepted.assert(ARCHIVE_NOT_FOUND, "holds no archive");
    let misnamed = restore_trusting(&ca, &signed("localhost"), &key).await;
    misnamed.assert(STORE_UNREACHABLE, "not valid for name");
}
