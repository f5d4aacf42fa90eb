//! Leaves that Go accepts and webpki alone would refuse.

use rcgen::ExtendedKeyUsagePurpose::{Any, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, GeneralSubtree, IsCa, NameConstraints,
};
use rustls::ALL_VERSIONS;

use super::openssl::handshake;
use super::*;

type Change = fn(&mut CertificateParams);

fn as_ca(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

fn with_any_usage(params: &mut CertificateParams) {
    params.extended_key_usages = vec![Any];
}

fn with_critical(oid: &[u64], params: &mut CertificateParams) {
    // A list of one policy, 1.2.3.
    let policies = vec![0x30, 6, 0x30, 4, 6, 2, 0x2a, 3];
    let mut extension = CustomExtension::from_oid_content(oid, policies);
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
}

fn with_critical_policies(params: &mut CertificateParams) {
    with_critical(&[2, 5, 29, 32], params);
}

fn with_all(params: &mut CertificateParams) {
    as_ca(params);
    with_any_usage(params);
    with_critical_policies(params);
}

const ADMITTED: [Change; 4] = [as_ca, with_any_usage, with_critical_policies, with_all];

/// A certificate for `client.example.org` with the serial number 7.
fn issue(ca: &Ca, change: impl Fn(&mut CertificateParams)) -> Pair {
    let mut params = CertificateParams::new(["client.example.org".to_owned()]).unwrap();
    params.serial_number = Some(7.into());
    change(&mut params);
    ca.sign(&params).unwrap()
}

fn der(certificate: &Pair) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(certificate.0.as_bytes()).unwrap()
}

#[test]
fn such_a_client_connects_only_with_its_own_key() {
    let ca = Ca::new("ca");
    let server = ca.issue(1, "server", &["server"]);
    for change in ADMITTED {
        let client = issue(&ca, change);
        let file = |text: &str| PemFile::new("--flag", "file".into(), text.as_bytes());
        assert!(file(&client.0).with_key(&file(&client.1)).is_ok());
        assert!(file(&client.0).with_key(&file(&server.1)).is_err());
        let other_key = (client.0.clone(), server.1.clone());
        for version in ALL_VERSIONS {
            assert_eq!(handshake([&ca.own, &server, &client], version), Ok(()));
            let refusal = Err(CertificateError::BadSignature.into());
            assert_eq!(handshake([&ca.own, &server, &other_key], version), refusal);
        }
    }
}

#[test]
fn its_issuer_dates_and_revocation_are_checked() {
    let ca = Ca::new("ca");
    let until_2100 = ca.own_until(2100);
    let [_, after_the_ca] = around_expiry(&until_2100);
    for change in ADMITTED {
        let client = issue(&ca, change);
        for verifier in verifiers(&[&until_2100], &[(&ca, 8)]) {
            assert_eq!(verify(&verifier, &client), Ok(()));
            for (issuer, error) in [
                ("other", CertificateError::UnknownIssuer),
                ("ca", CertificateError::BadSignature),
            ] {
                let foreign = issue(&Ca::new(issuer), change);
                assert_eq!(verify(&verifier, &foreign), Err(error.into()));
            }
            let early = verify_at(
                &verifier,
                &client,
                UnixTime::since_unix_epoch(Duration::ZERO),
            );
            assert!(early.unwrap_err().to_string().contains("not valid yet"));
            let late = verify_at(&verifier, &client, after_the_ca);
            assert_eq!(expired_ca(late).unwrap(), "CN=ca");
        }
        for verifier in verifiers(&[&ca.own], &[(&ca, 7)]) {
            assert_eq!(verify(&verifier, &client), REVOKED);
        }
        let [_, zeo] = verifiers(&[&ca.own], &[(&Ca::new("other"), 8)]);
        assert!(verify(&zeo, &client).is_err(), "its CA has no list");
    }
}

#[test]
fn no_changed_byte_of_it_is_accepted() {
    let ca = Ca::new("ca");
    let [verifier, _] = verifiers(&[&ca.own], &[]);
    let original = der(&issue(&ca, with_all));
    let copy = LenientLeaf::new(&original).unwrap().copy;
    let altered = (0..original.len()).map(|at| {
        let mut altered = original.to_vec();
        altered[at] ^= 1;
        CertificateDer::from(altered)
    });
    for altered in altered.chain([copy]) {
        let result = verifier.verify_client_cert(&altered, &[], UnixTime::now());
        assert!(result.is_err(), "{altered:?}");
    }
}

#[test]
fn its_other_extensions_and_its_intermediates_still_restrict_it() {
    let ca = Ca::new("ca");
    let [verifier, _] = verifiers(&[&ca.own], &[]);
    let restrictions: [Change; 2] = [
        |params| params.extended_key_usages = vec![ServerAuth],
        |params| with_critical(&[1, 2, 3], params),
    ];
    for restrict in restrictions {
        let client = issue(&ca, |params| {
            as_ca(params);
            restrict(params);
        });
        assert!(verify(&verifier, &client).is_err());
    }
    for (domain, is_admitted) in [("example.org", true), ("example.com", false)] {
        let middle = issue(&ca, |params| {
            as_ca(params);
            (params.distinguished_name).push(rcgen::DnType::CommonName, "middle");
            params.name_constraints = Some(NameConstraints {
                permitted_subtrees: vec![GeneralSubtree::DnsName(domain.to_owned())],
                excluded_subtrees: Vec::new(),
            });
        });
        let middle = Ca::from_client("middle", middle);
        let (leaf, rest) = (der(&issue(&middle, with_all)), [der(&middle.own)]);
        let result = verifier.verify_client_cert(&leaf, &rest, UnixTime::now());
        assert_eq!(result.is_ok(), is_admitted, "{domain}");
    }
}
