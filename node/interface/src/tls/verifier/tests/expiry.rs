//! Trusted CAs that expire before the certificates that they have issued.

use super::*;
use crate::tls::handshake_remedy;

#[test]
fn each_ca_of_a_bundle_authenticates_clients_until_it_expires() {
    let [first, second] = ["first", "second"].map(Ca::new);
    let listed = [&second.own_until(2200), &first.own_until(2100)];
    let [first, second] = [first, second].map(|ca| ca.issue(1, "client", &[]));
    let [last_second, one_expired] = around_expiry(listed[1]);
    let [_, both_expired] = around_expiry(listed[0]);
    for verifier in verifiers(&listed, &[]) {
        let refused_for = |client, now| expired_ca(verify_at(&verifier, client, now)).unwrap();
        assert_eq!(verify_at(&verifier, &first, last_second), Ok(()));
        assert_eq!(refused_for(&first, one_expired), "CN=first");
        assert_eq!(verify_at(&verifier, &second, one_expired), Ok(()));
        assert_eq!(refused_for(&first, both_expired), "CN=first");
        assert_eq!(refused_for(&second, both_expired), "CN=second");
        // An open connection is verified again as of its handshake.
        assert_eq!(verify_at(&verifier, &first, last_second), Ok(()));
    }
}

#[test]
fn the_refusal_names_the_expired_ca_and_a_remedy() {
    let ca = Ca::new("old");
    let [verifier, _] = verifiers(&[&ca.own_until(2001)], &[]);
    let error = verify(&verifier, &ca.issue(1, "client", &[])).unwrap_err();
    assert!(error.to_string().contains("CN=old"), "{error}");
    assert!(handshake_remedy(&error).unwrap().contains("has expired"));

    let stranger = Ca::new("old").issue(1, "client", &[]);
    let refusal = Err(CertificateError::BadSignature.into());
    assert_eq!(verify(&verifier, &stranger), refusal);
}

#[test]
fn a_renewed_ca_works_next_to_its_expired_certificate() {
    let ca = Ca::new("ca");
    let expired = ca.own_until(2001);
    for listed in [[&expired, &ca.own], [&ca.own, &expired]] {
        for verifier in verifiers(&listed, &[(&ca, 7)]) {
            assert_eq!(verify(&verifier, &ca.issue(6, "client", &[])), Ok(()));
            assert_eq!(verify(&verifier, &ca.issue(7, "client", &[])), REVOKED);
        }
    }
}

#[test]
fn an_intermediate_of_an_expired_ca_must_be_listed_itself() {
    let root = Ca::new("root");
    let expired = root.own_until(2001);
    let intermediate = root.intermediate("intermediate");
    let [leaf, issuer] = [&intermediate.issue(1, "client", &[]), &intermediate.own]
        .map(|pair| CertificateDer::from_pem_slice(pair.0.as_bytes()).unwrap());
    let verify_chain = |verifier: &ClientVerifier| {
        let intermediates = std::slice::from_ref(&issuer);
        let result = verifier.verify_client_cert(&leaf, intermediates, UnixTime::now());
        result.map(drop)
    };
    for verifier in verifiers(&[&expired], &[]) {
        assert_eq!(expired_ca(verify_chain(&verifier)).unwrap(), "CN=root");
    }
    for verifier in verifiers(&[&expired, &intermediate.own], &[]) {
        assert_eq!(verify_chain(&verifier), Ok(()));
    }
}

#[test]
fn the_clusters_ca_is_trusted_whatever_its_dates() {
    let [cluster, user] = ["cluster", "user"].map(Ca::new);
    let file = |ca: &Ca| PemFile::new("--flag", "ca.crt".into(), ca.own_until(2001).0.as_bytes());
    let verifier = ClientVerifier::like_etcd(Some(&file(&cluster)), Some(&file(&user)), None, None);
    let verifier = verifier.unwrap().unwrap();
    assert_eq!(verify(&verifier, &cluster.issue(1, "a", &[])), Ok(()));
    let refusal = verify(&verifier, &user.issue(1, "a", &[]));
    assert_eq!(expired_ca(refusal).unwrap(), "CN=user");
}

#[test]
fn an_expired_ca_is_named() {
    let ca = Ca::new("old");
    let [verifier, _] = verifiers(&[&ca.own, &ca.issue(1, "client", &[])], &[]);
    let [last_second, later] = around_expiry(&ca.own);
    assert!(verifier.expired_cas(last_second).is_empty());
    assert_eq!(verifier.expired_cas(later), ["CN=old"]);
}
