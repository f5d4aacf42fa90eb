//! A trusted CA's own limits. The node's process tests compare many more chains with etcd.

use rcgen::ExtendedKeyUsagePurpose::CodeSigning;
use rcgen::KeyUsagePurpose::DigitalSignature;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, date_time_ymd};
use rustls::client::danger::ServerCertVerifier as _;

use super::*;
use crate::tls::ServerVerifier;
use crate::tls::path::objections;

type Change = fn(&mut CertificateParams);

const LIMITS: [(Change, Cause); 6] = [
    (
        |ca| ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
        Cause::PathTooLong,
    ),
    (
        |ca| ca.extended_key_usages = vec![CodeSigning],
        Cause::WrongUsage,
    ),
    (
        |ca| ca.key_usages = vec![DigitalSignature],
        Cause::MayNotIssue,
    ),
    (|ca| ca.is_ca = IsCa::ExplicitNoCa, Cause::MayNotIssue),
    (
        |ca| ca.not_after = date_time_ymd(2001, 1, 1),
        Cause::ExpiredCa,
    ),
    (
        |ca| ca.not_before = date_time_ymd(4000, 1, 1),
        Cause::CaNotValidYet,
    ),
];

fn der(certificate: &Pair) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(certificate.0.as_bytes()).unwrap()
}

fn file(certificate: &Pair) -> PemFile {
    PemFile::new("--flag", "ca.crt".into(), certificate.0.as_bytes())
}

/// A CA to trust, and a chain for a node's name through an intermediate CA.
fn chain_below(change: Change) -> (PemFile, [CertificateDer<'static>; 2]) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let ca = Ca::from_client("ca", Ca::new("company").sign(&params).unwrap());
    let middle = ca.intermediate("middle");
    let leaf = middle.issue(1, "root", &[identity::NODE]);
    (file(&ca.own), [der(&leaf), der(&middle.own)])
}

fn verify_server(verifier: &ServerVerifier, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
    let (name, now) = (identity::NODE.try_into().unwrap(), UnixTime::now());
    let result = verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], now);
    result.map(drop)
}

/// The results for the chain as a client's and as a server's.
fn verify_both(change: Change, origin: Origin) -> [Result<(), Error>; 2] {
    let (ca, chain) = chain_below(change);
    let roots = || Roots::of(&ca, origin).unwrap();
    let clients = ClientVerifier::new(roots());
    let client = clients.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
    [
        client.map(drop),
        verify_server(&ServerVerifier::new(roots()), &chain),
    ]
}

#[test]
fn each_limit_of_a_users_ca_refuses_clients_and_servers_by_name() {
    assert_eq!(verify_both(|_| (), Origin::User), [Ok(()), Ok(())]);
    for (change, cause) in LIMITS {
        for result in verify_both(change, Origin::User) {
            assert_eq!(refusal(result), Some((cause, "CN=ca".to_owned())));
        }
    }
}

#[test]
fn only_the_path_length_limits_the_clusters_ca() {
    for (change, cause) in LIMITS {
        let is_admitted = cause != Cause::PathTooLong;
        for result in verify_both(change, Origin::Cluster) {
            assert_eq!(result.is_ok(), is_admitted, "{cause:?}");
        }
        let (ca, chain) = chain_below(change);
        let verifier = ClientVerifier::like_etcd(Some(&ca), None, None, None);
        assert_eq!(verifier.unwrap().unwrap().is_node(&chain), is_admitted);
    }
}

#[test]
fn a_renewed_ca_admits_a_connection_that_is_older_than_its_certificate() {
    let (ca, chain) = chain_below(|ca| ca.not_before = date_time_ymd(2020, 1, 1));
    let verifier = ClientVerifier::new(Roots::of(&ca, Origin::User).unwrap());
    let in_2001 = UnixTime::since_unix_epoch(Duration::from_secs(1_000_000_000));
    verifier
        .verify_client_cert(&chain[0], &chain[1..], in_2001)
        .unwrap();
}

#[test]
fn only_a_server_certificate_that_is_trusted_itself_may_be_nameless() {
    let ca = Ca::new("ca");
    let [issued, misnamed] = [&[][..], &["other"]].map(|names| ca.issue(1, "server", names));
    for (trusted, served, admits_nameless, is_admitted) in [
        (&ca.own, &ca.own, true, true),
        (&ca.own, &ca.own, false, false),
        (&ca.own, &issued, true, false),
        (&misnamed, &misnamed, true, false),
    ] {
        let verifier = ServerVerifier {
            roots: Roots::of(&file(trusted), Origin::User).unwrap(),
            admits_nameless,
        };
        assert_eq!(
            verify_server(&verifier, &[der(served)]).is_ok(),
            is_admitted
        );
    }
}

#[test]
fn every_public_root_may_issue_for_servers() {
    let leaf = der(&Ca::new("ca").issue(1, "server", &["server"]));
    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
    Roots::default().add(roots, Origin::User).unwrap();
    for root in roots {
        let path = [parse(&leaf).unwrap(), parse(root).unwrap()];
        let subject = path[1].subject();
        assert_eq!(objections(&path, 1, Peer::Server), [], "{subject}");
    }
}
