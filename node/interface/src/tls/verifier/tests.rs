mod expiry;
mod lenient;
mod limits;
mod openssl;

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use standby_testkit::{Ca, Pair};

use super::*;
use crate::tls::certificate::expires_unix;
use crate::tls::path::{Cause, Refusal};

/// The verifiers of etcd and of ZEO for the same certificates and revocation lists.
fn verifiers(listed: &[&Pair], revoked: &[(&Ca, u64)]) -> [ClientVerifier; 2] {
    let dir = tempfile::tempdir().unwrap();
    let file = |name, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        PemFile::read("--flag", dir.path().join(name)).unwrap()
    };
    file("README", "no PEM".into());
    let ca = file(
        "ca",
        listed
            .iter()
            .map(|certificate| certificate.0.as_str())
            .collect(),
    );
    let lists = revoked
        .iter()
        .map(|(ca, serial)| ca.revoke(*serial).pem().unwrap());
    let crl = (!revoked.is_empty()).then(|| file("crl", lists.collect()));
    let etcd = ClientVerifier::like_etcd(None, Some(&ca), crl.as_ref(), None);
    let zeo = ClientVerifier::like_runzeo("--flag", dir.path());
    [etcd.unwrap().unwrap(), zeo.unwrap()]
}

fn verify_at(verifier: &ClientVerifier, client: &Pair, now: UnixTime) -> Result<(), Error> {
    let leaf = CertificateDer::from_pem_slice(client.0.as_bytes()).unwrap();
    verifier.verify_client_cert(&leaf, &[], now).map(drop)
}

fn verify(verifier: &ClientVerifier, client: &Pair) -> Result<(), Error> {
    verify_at(verifier, client, UnixTime::now())
}

/// Why a path was refused, and the subject of the certificate that objected.
fn refusal<T>(result: Result<T, Error>) -> Option<(Cause, String)> {
    let Err(Error::InvalidCertificate(CertificateError::Other(other))) = result else {
        return None;
    };
    let refusal = other.0.downcast_ref::<Refusal>()?;
    Some((refusal.cause, refusal.subject.clone()))
}

/// The subject of the expired CA for which a client was refused.
fn expired_ca(result: Result<(), Error>) -> Option<String> {
    let (cause, subject) = refusal(result)?;
    (cause == Cause::ExpiredCa).then_some(subject)
}

/// The last second in which `certificate` is valid, and the next one.
fn around_expiry(certificate: &Pair) -> [UnixTime; 2] {
    let der = CertificateDer::from_pem_slice(certificate.0.as_bytes()).unwrap();
    let last = u64::try_from(expires_unix(&der).unwrap()).unwrap();
    [last, last + 1].map(|seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
}

const REVOKED: Result<(), Error> = Err(Error::InvalidCertificate(CertificateError::Revoked));

#[test]
fn only_listed_and_issued_certificates_are_accepted_while_they_are_valid() {
    let ca = Ca::new("a");
    let other = Ca::new("a");
    for verifier in verifiers(&[&ca.own], &[]) {
        assert_eq!(verify(&verifier, &ca.own), Ok(()));
        assert_eq!(verify(&verifier, &ca.issue(1, "client", &[])), Ok(()));
        assert!(verify(&verifier, &other.own).is_err());
        assert!(verify(&verifier, &other.issue(1, "client", &[])).is_err());
        for (seconds, error) in [
            (0, CertificateError::NotValidYet),
            (1 << 40, CertificateError::Expired),
        ] {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            assert_eq!(verify_at(&verifier, &ca.own, now), Err(error.into()));
        }
    }
}

#[test]
fn revoked_certificate_is_refused_even_if_it_is_listed() {
    let ca = Ca::new("ca");
    let valid = ca.issue(6, "valid", &[]);
    let revoked = ca.issue(7, "revoked", &[]);
    for listed in [&[&ca.own][..], &[&ca.own, &revoked], &[&valid, &revoked]] {
        for verifier in verifiers(listed, &[(&ca, 7)]) {
            assert_eq!(verify(&verifier, &valid), Ok(()));
            assert_eq!(verify(&verifier, &revoked), REVOKED);
        }
    }
}

#[test]
fn listed_client_that_is_revoked_cannot_issue_a_replacement() {
    let ca = Ca::new("ca");
    let client = Ca::from_client("client", ca.issue(7, "client", &[]));
    for verifier in verifiers(&[&client.own], &[(&ca, 7)]) {
        assert_eq!(verify(&verifier, &client.own), REVOKED);
        assert!(verify(&verifier, &client.issue(8, "again", &[])).is_err());
    }
}

#[test]
fn only_etcd_revokes_the_serial_number_of_another_issuer() {
    let ca = Ca::new("a");
    let other = Ca::new("b");
    let client = ca.issue(7, "client", &[]);
    for listed in [&ca.own, &client] {
        let [etcd, zeo] = verifiers(&[listed], &[(&ca, 1), (&other, 7)]);
        assert_eq!(verify(&etcd, &client), REVOKED);
        assert_eq!(verify(&zeo, &client), Ok(()));
    }
}

#[test]
fn only_zeo_needs_a_revocation_list_of_every_ca() {
    let ca = Ca::new("a");
    let other = Ca::new("b");
    let [etcd, zeo] = verifiers(&[&ca.own, &other.own], &[(&other, 7)]);
    assert_eq!(verify(&etcd, &ca.issue(1, "client", &[])), Ok(()));
    assert!(verify(&zeo, &ca.issue(1, "client", &[])).is_err());
}

#[test]
fn a_listed_client_logs_in_but_cannot_issue() {
    let ca = Ca::new("ca");
    let client = Ca::from_client("client", ca.issue(7, "client", &[]));
    for verifier in verifiers(&[&client.own], &[]) {
        assert_eq!(verify(&verifier, &client.own), Ok(()));
        assert!(verify(&verifier, &client.issue(8, "root", &[])).is_err());
    }
}

#[test]
fn the_operator_and_the_mirror_are_no_clients() {
    let cluster = Ca::new("cluster");
    let user = Ca::new("user");
    let file = |ca: &Ca| PemFile::new("--flag", "ca.crt".into(), ca.own.0.as_bytes());
    let verifier = ClientVerifier::like_etcd(Some(&file(&cluster)), Some(&file(&user)), None, None);
    let verifier = verifier.unwrap().unwrap();
    for identity in CONTROL_IDENTITIES {
        assert!(verify(&verifier, &cluster.issue(1, "a", &[identity])).is_err());
        // The names mean nothing in a certificate of the user's CA.
        assert_eq!(verify(&verifier, &user.issue(1, "a", &[identity])), Ok(()));
    }
    let client = cluster.issue(1, "a", &["client.standby.dev"]);
    assert_eq!(verify(&verifier, &client), Ok(()));
}
