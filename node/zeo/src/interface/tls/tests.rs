use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
};

use super::*;

/// A self-signed CA, as `openssl req -x509` makes it.
struct SelfSigned {
    certificate: rcgen::Certificate,
    issuer: Issuer<'static, KeyPair>,
}

fn self_signed(name: &str, valid_until_year: i32) -> SelfSigned {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(valid_until_year, 1, 1);
    let key = KeyPair::generate().expect("a key");
    SelfSigned {
        certificate: params.self_signed(&key).expect("a certificate"),
        issuer: Issuer::new(params, key),
    }
}

fn issue(ca: &SelfSigned, serial: u64) -> rcgen::Certificate {
    let mut params = CertificateParams::default();
    params.serial_number = Some(serial.into());
    let key = KeyPair::generate().expect("a key");
    params.signed_by(&key, &ca.issuer).expect("a certificate")
}

/// A verifier for a directory with one file per element of `files`.
fn verifier(files: &[String]) -> Verifier {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (at, text) in files.iter().enumerate() {
        std::fs::write(dir.path().join(at.to_string()), text).expect("write the file");
    }
    Verifier::read(Named("--zeo-tls-ca", dir.path())).expect("valid certificates")
}

fn accepts(verifier: &Verifier, certificate: &rcgen::Certificate) -> bool {
    let result = verifier.verify_client_cert(certificate.der(), &[], UnixTime::now());
    result.is_ok()
}

#[test]
fn only_pinned_and_issued_certificates_are_accepted() {
    let (listed, other) = (self_signed("a", 3000), self_signed("a", 3000));
    let expired = self_signed("b", 2001);
    let files = [
        listed.certificate.pem(),
        expired.certificate.pem(),
        "a README".into(),
    ];
    let verifier = verifier(&files);
    assert!(accepts(&verifier, &listed.certificate));
    assert!(accepts(&verifier, &issue(&listed, 1)));
    assert!(!accepts(&verifier, &other.certificate));
    assert!(!accepts(&verifier, &issue(&other, 1)));
    assert!(!accepts(&verifier, &expired.certificate));
}

#[test]
fn revoked_certificate_is_refused() {
    let ca = self_signed("ca", 3000);
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(3000, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: 7.into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&ca.issuer).expect("a revocation list");
    let verifier = verifier(&[ca.certificate.pem() + &list.pem().expect("PEM")]);
    assert!(accepts(&verifier, &issue(&ca, 6)));
    assert!(!accepts(&verifier, &issue(&ca, 7)));
}

#[test]
fn unusable_files_are_named_with_their_flag() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("write the file");
        dir.path().join(name)
    };
    let (own, other) = (self_signed("a", 3000), self_signed("b", 3000));
    let certificate = file("certificate", &own.certificate.pem());
    let both = file(
        "both",
        &(own.issuer.key().serialize_pem() + &own.certificate.pem()),
    );
    server_config(&both, None, &certificate).expect("one file may hold certificate and key");

    let wrong = file("wrong", &other.issuer.key().serialize_pem());
    let encrypted = file(
        "locked",
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n",
    );
    let missing = dir.path().join("missing");
    for (key, ca, flag, cause) in [
        (&wrong, &certificate, "--zeo-tls-cert", "with its key"),
        (&encrypted, &certificate, "--zeo-tls-key", "encrypted"),
        (&missing, &certificate, "--zeo-tls-key", "No such file"),
        (&both, &wrong, "--zeo-tls-ca", "no PEM certificate"),
    ] {
        let error = server_config(&certificate, Some(key), ca).expect_err(cause);
        assert!(error.starts_with(flag) && error.contains(cause), "{error}");
    }
}
