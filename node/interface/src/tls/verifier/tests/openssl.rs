//! Certificates that only OpenSSL issues. The README next to them has the commands.

use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ALL_VERSIONS, ClientConnection, Connection, ServerConfig, ServerConnection,
    SupportedProtocolVersion,
};

use super::*;
use crate::tls::{ServerVerifier, handshake_remedy};

/// A file with a certificate and, if a test needs it, the key.
fn fixture(name: &str) -> Pair {
    let path = format!("{}/tests/fixtures/{name}.pem", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).unwrap();
    (text.clone(), text)
}

fn file(text: &str) -> PemFile {
    PemFile::new("--flag", "file".into(), text.as_bytes())
}

/// Does not check that the key belongs to the certificate.
fn identity((certificate, key): &Pair) -> Arc<SingleCertAndKey> {
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
    let chain = file(certificate).certificates().unwrap();
    Arc::new(
        CertifiedKey::new(
            chain,
            rustls::crypto::aws_lc_rs::default_provider()
                .key_provider
                .load_private_key(key)
                .unwrap(),
        )
        .into(),
    )
}

/// `ca` has issued the certificates of both.
pub(super) fn handshake(
    [ca, server, client]: [&Pair; 3],
    version: &'static SupportedProtocolVersion,
) -> Result<(), Error> {
    let [verifier, _] = verifiers(&[ca], &[]);
    let server =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_protocol_versions(&[version])?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(identity(server));
    let verifier = ServerVerifier::new(Roots::of(&file(&ca.0), Origin::User).unwrap());
    let mut config = verifier.into_config();
    config.client_auth_cert_resolver = identity(client);
    let mut ends: [Connection; 2] = [
        ClientConnection::new(config.into(), "server".try_into().unwrap())?.into(),
        ServerConnection::new(server.into())?.into(),
    ];
    while ends.iter().any(|end| end.is_handshaking()) {
        let mut flight = Vec::new();
        assert_ne!(ends[0].write_tls(&mut flight).unwrap(), 0);
        ends[1].read_tls(&mut &flight[..]).unwrap();
        ends[1].process_new_packets()?;
        ends.reverse();
    }
    Ok(())
}

#[test]
fn version_1_client_connects_only_with_its_own_key() {
    let [ca, server, client] = ["ca", "P-256-sha512", "version-1"].map(fixture);
    let other_key = (client.0.clone(), Ca::new("other").own.1);
    assert!(file(&client.0).with_key(&file(&client.1)).is_ok());
    assert!(file(&client.0).with_key(&file(&other_key.1)).is_err());
    for version in ALL_VERSIONS {
        assert_eq!(handshake([&ca, &server, &client], version), Ok(()));
        let refusal = Err(CertificateError::BadSignature.into());
        assert_eq!(handshake([&ca, &server, &other_key], version), refusal);
    }
}

#[test]
fn version_1_client_needs_a_valid_unrevoked_certificate_of_an_unconstrained_ca() {
    let client = fixture("version-1");
    let same_name = Ca::new("ca");
    for verifier in verifiers(&[&fixture("ca")], &[]) {
        assert_eq!(verify(&verifier, &client), Ok(()));
        let late = UnixTime::since_unix_epoch(Duration::from_secs(1 << 40));
        let expired = Err(CertificateError::Expired.into());
        assert_eq!(verify_at(&verifier, &client, late), expired);
    }
    let [etcd, zeo] = verifiers(&[&fixture("ca")], &[(&same_name, 7)]);
    assert_eq!(verify(&etcd, &client), REVOKED);
    assert!(verify(&zeo, &client).is_err());
    for issuer in [&same_name.own, &fixture("constrained")] {
        for verifier in verifiers(&[issuer], &[]) {
            let error = verify(&verifier, &client).unwrap_err();
            assert!(handshake_remedy(&error).unwrap().contains("version 1"));
        }
    }
    for verifier in verifiers(&[&fixture("no-ca")], &[]) {
        let (cause, _) = refusal(verify(&verifier, &client)).unwrap();
        assert_eq!(cause, Cause::MayNotIssue);
    }
}

#[test]
fn version_1_client_is_refused_once_its_ca_expires() {
    let [ca, client] = ["short-lived", "version-1"].map(fixture);
    let [last_second, later] = around_expiry(&ca);
    for verifier in verifiers(&[&ca], &[]) {
        assert_eq!(verify_at(&verifier, &client, last_second), Ok(()));
        let refusal = verify_at(&verifier, &client, later);
        assert_eq!(expired_ca(refusal).unwrap(), "CN=ca");
    }
}

#[test]
fn ecdsa_works_with_every_curve_and_hash_but_not_with_another_key() {
    for (ca, leaf) in [
        ("ca", "P-256-sha512"),
        ("P-384", "P-384-sha512"),
        ("P-521", "P-521-sha256"),
        ("P-521", "P-521-sha384"),
        ("P-521", "P-521-sha512"),
    ] {
        let [verifier, _] = verifiers(&[&fixture(ca)], &[]);
        assert_eq!(verify(&verifier, &fixture(leaf)), Ok(()), "{leaf}");
        let mut altered = file(&fixture(leaf).0).certificates().unwrap()[0].to_vec();
        *altered.last_mut().unwrap() ^= 1;
        let refusal = verifier.verify_client_cert(&altered.into(), &[], UnixTime::now());
        assert_eq!(refusal.err(), Some(CertificateError::BadSignature.into()));
    }
    let [ca, leaf, sec1] = ["P-521", "P-521-sha512", "sec1"].map(fixture);
    let other_key = (leaf.0.clone(), ca.1.clone());
    for (key, matches) in [(&leaf, true), (&sec1, true), (&ca, false)] {
        assert_eq!(file(&leaf.0).with_key(&file(&key.1)).is_ok(), matches);
    }
    for version in ALL_VERSIONS {
        assert_eq!(handshake([&ca, &leaf, &leaf], version), Ok(()));
        let refusal = Err(CertificateError::BadSignature.into());
        assert_eq!(handshake([&ca, &leaf, &other_key], version), refusal);
        assert_eq!(handshake([&ca, &other_key, &leaf], version), refusal);
    }
}

#[test]
fn unsupported_algorithms_are_refused_with_a_remedy() {
    let [verifier, _] = verifiers(&[&fixture("ca")], &[]);
    let error = verify(&verifier, &fixture("P-256-sha1")).unwrap_err();
    assert!(handshake_remedy(&error).unwrap().contains("SHA-512"));
    let server = file(&fixture("P-224").0);
    let error = server.with_key(&server).unwrap_err().to_string();
    assert!(error.contains("the key must be"), "{error}");
}

#[test]
fn byte_order_mark_does_not_hide_a_certificate() {
    let marked = file(&format!("\u{feff}{}", fixture("ca").0));
    assert_eq!(marked.certificates().unwrap().len(), 1);
}
