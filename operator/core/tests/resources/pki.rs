//! Certificate issuance, renewal and CA rotation.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, Time};
use serde_json::{Value, json};
use standby_core::credentials::Credential;
use standby_operator_core::resources::ca_rotation::{self, Step};
use standby_operator_core::resources::pki::{Authority, Issued, Renewal, Subject};
use standby_operator_core::resources::secret;
use standby_operator_core::spec::validate::{Settings, ValidatedCluster, validate};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

fn cluster() -> ValidatedCluster {
    let resource = serde_json::from_value(json!({
        "apiVersion": "standby.dev/v1alpha1",
        "kind": "StandbyCluster",
        "metadata": { "name": "db", "namespace": "shop", "uid": "u-1" },
        "spec": { "storage": { "size": "1Gi" } },
    }))
    .expect("the resource deserializes");
    let settings = Settings {
        node_image: "standby-node:0.1.0".into(),
        operator_namespace: "standby-system".into(),
        version: "0.1.0".into(),
        ..Settings::default()
    };
    validate(&resource, &settings, None).expect("the resource is valid")
}

fn now() -> Timestamp {
    "2026-03-01T12:00:00Z".parse().expect("valid timestamp")
}

fn days(days: i64) -> SignedDuration {
    SignedDuration::from_hours(24 * days)
}

const NODE: Subject<'static> = Subject::Node {
    cluster: "db",
    namespace: "shop",
    pod: "db-1",
};

fn der(pem: &str) -> Vec<u8> {
    x509_parser::pem::parse_x509_pem(pem.as_bytes())
        .expect("PEM")
        .1
        .contents
}

fn authority() -> Authority {
    Authority::new("db", "shop", now()).expect("generate the CA")
}

/// Stores the CA in a Secret and loads it again.
fn reloaded(authority: &Authority) -> Authority {
    Authority::from_secret(&secret::authority(&cluster(), authority)).expect("load the CA")
}

#[test]
fn node_certificate_has_every_san() {
    let issued = authority()
        .issue(&NODE, now())
        .expect("issue the certificate");
    let der = der(&issued.certificate_pem);
    let (_, certificate) = X509Certificate::from_der(&der).expect("parse the certificate");
    let names = &certificate
        .subject_alternative_name()
        .unwrap()
        .unwrap()
        .value
        .general_names;
    for name in [
        "db-1",
        "node.standby.dev",
        "db-rw",
        "db-rw.shop",
        "db-rw.shop.svc",
        "db-rw.shop.svc.cluster.local",
        "db-ro.shop.svc",
        "db-r.shop.svc",
        "localhost",
    ] {
        assert!(
            names.contains(&GeneralName::DNSName(name)),
            "{name} is missing in {names:?}"
        );
    }
    assert!(names.contains(&GeneralName::IPAddress(&[127, 0, 0, 1])));
    assert!(!names.contains(&GeneralName::DNSName("operator.standby.dev")));
}

#[test]
fn only_the_operator_certificate_has_the_operator_san() {
    assert_eq!(Subject::Operator.names(), ["operator.standby.dev"]);
    assert!(
        !Subject::Client
            .names()
            .contains(&"operator.standby.dev".to_owned())
    );
    assert!(
        !Subject::Client
            .names()
            .contains(&"node.standby.dev".to_owned())
    );
}

#[test]
fn reloaded_ca_signs_with_its_own_key() {
    let stored = reloaded(&authority());
    let issued = stored.issue(&NODE, now()).expect("issue the certificate");
    let ca = der(stored.certificate_pem());
    let leaf = der(&issued.certificate_pem);
    let (_, ca) = X509Certificate::from_der(&ca).expect("parse the certificate");
    let (_, leaf) = X509Certificate::from_der(&leaf).expect("parse the certificate");
    assert_eq!(leaf.issuer(), ca.subject());
    assert!(ca.is_ca());
    leaf.verify_signature(Some(ca.public_key()))
        .expect("the CA signed it");
    assert!(!leaf.is_ca());
}

#[test]
fn certificate_lasts_a_year_and_is_renewed_after_two_thirds() {
    let authority = authority();
    let issued = authority
        .issue(&NODE, now())
        .expect("issue the certificate");
    let stored = secret::node(&cluster(), "db-1", &issued);
    let renewal = |at: Timestamp| authority.renewal(&stored, &NODE, at);
    assert_eq!(renewal(now()), None);
    assert_eq!(renewal(now() + days(240)), None);
    assert_eq!(
        renewal(now() + days(242)),
        Some(Renewal::Due(issued.renew_at))
    );
    let der = der(&issued.certificate_pem);
    let (_, certificate) = X509Certificate::from_der(&der).expect("parse the certificate");
    let until = Timestamp::from_second(certificate.validity().not_after.timestamp()).unwrap();
    assert_eq!(until, now() + days(365));
}

#[test]
fn certificate_from_another_ca_or_without_a_san_is_replaced() {
    let one = authority();
    let stored = secret::node(&cluster(), "db-1", &one.issue(&NODE, now()).unwrap());
    assert_eq!(
        authority().renewal(&stored, &NODE, now()),
        Some(Renewal::OtherAuthority)
    );
    let moved = Subject::Node {
        cluster: "db",
        namespace: "shop",
        pod: "db-2",
    };
    assert_eq!(
        one.renewal(&stored, &moved, now()),
        Some(Renewal::Name("db-2".into()))
    );
}

#[test]
fn emptied_secret_is_reissued() {
    let empty = Secret::default();
    assert_eq!(
        authority().renewal(&empty, &Subject::Client, now()),
        Some(Renewal::Incomplete("tls.crt"))
    );
    assert!(
        Authority::from_secret(&empty)
            .unwrap_err()
            .to_string()
            .contains("key tls.crt of Secret")
    );
}

#[test]
fn secrets_have_the_documented_names_and_keys() {
    let authority = authority();
    let issued = authority
        .issue(&Subject::Client, now())
        .expect("issue the certificate");
    let keys = |secret: &Secret| {
        let keys = secret
            .data
            .as_ref()
            .map(|data| data.keys().cloned().collect::<Vec<_>>());
        (
            secret.metadata.name.clone().unwrap(),
            keys.unwrap().join(" "),
        )
    };
    let text = |name: &str, keys: &str| (name.to_owned(), keys.to_owned());
    let all = "ca.crt tls.crt tls.key";
    assert_eq!(
        keys(&secret::authority(&cluster(), &authority)),
        text("db-ca", "tls.crt tls.key")
    );
    assert_eq!(
        keys(&secret::leaf(
            &cluster(),
            secret::client_name(&cluster().name),
            &issued
        )),
        text("db-client-tls", all)
    );
    assert_eq!(
        keys(&secret::leaf(
            &cluster(),
            secret::operator_name(&cluster().name),
            &issued
        )),
        text("db-operator-tls", all)
    );
    assert_eq!(
        keys(&secret::node(&cluster(), "db-1", &issued)),
        text("db-1-tls", all)
    );
}

#[test]
fn debug_output_omits_private_keys() {
    let authority = authority();
    let issued = authority
        .issue(&Subject::Client, now())
        .expect("issue the certificate");
    let text = format!("{authority:?} {issued:?}");
    assert!(
        !text.contains("PRIVATE") && !text.contains("BEGIN"),
        "{text}"
    );
}

/// Applies a JSON merge patch, as the API server would.
fn patched(secret: &Secret, patch: &Value) -> Secret {
    let mut value = serde_json::to_value(secret).expect("json");
    json_patch::merge(&mut value, patch);
    serde_json::from_value(value).expect("a Secret")
}

/// Whether a CA in `bundle` signed the certificate.
fn trusts(bundle: &str, issued: &Issued) -> bool {
    let leaf = der(&issued.certificate_pem);
    let (_, leaf) = X509Certificate::from_der(&leaf).expect("parse the certificate");
    x509_parser::pem::Pem::iter_from_buffer(bundle.as_bytes()).any(|pem| {
        let pem = pem.expect("PEM");
        let ca = pem.parse_x509().expect("parse the certificate");
        leaf.verify_signature(Some(ca.public_key())).is_ok()
    })
}

/// Throughout a rotation, the files of consecutive steps must trust each other in both directions.
#[test]
fn adjacent_rotation_steps_trust_each_other() {
    let mut at = now();
    let mut stored = secret::authority(&cluster(), &authority());
    assert_eq!(ca_rotation::due(&stored, at), None);
    let annotations = stored.metadata.annotations.get_or_insert_default();
    annotations.insert("standby.dev/rotate-ca".into(), "true".into());
    let first = Authority::from_secret(&stored).expect("a CA");
    let mut before = first.issue(&NODE, at).expect("issue the certificate");
    let mut steps = Vec::new();
    for _ in 0..20 {
        if let Some(step) = ca_rotation::due(&stored, at) {
            let patch = ca_rotation::patch(&stored, step, "db", "shop", at).expect("a patch");
            stored = patched(&stored, &patch);
            steps.push(step);
            let ca = Authority::from_secret(&stored).expect("a CA");
            let after = ca.issue(&NODE, at).expect("issue the certificate");
            assert!(
                trusts(&before.ca_pem, &after),
                "old files, new certificate: {step:?}"
            );
            assert!(
                trusts(&after.ca_pem, &before),
                "new files, old certificate: {step:?}"
            );
            before = after;
        }
        at += days(1);
    }
    assert_eq!(
        steps,
        [
            Step::Introduce,
            Step::Settle,
            Step::Switch,
            Step::Settle,
            Step::Drop
        ]
    );
    let last = Authority::from_secret(&stored).expect("a CA");
    assert_eq!(last.bundle_pem(), last.certificate_pem());
    assert_ne!(last.certificate_pem(), first.certificate_pem());
    let keys: Vec<&String> = stored.data.as_ref().expect("data").keys().collect();
    assert_eq!(keys, ["tls.crt", "tls.key"]);
}

#[test]
fn ca_is_rotated_after_two_thirds_of_its_lifetime() {
    let stored = secret::authority(&cluster(), &authority());
    assert_eq!(ca_rotation::due(&stored, now() + days(2_400)), None);
    assert_eq!(
        ca_rotation::due(&stored, now() + days(2_440)),
        Some(Step::Introduce)
    );
}

#[test]
fn ca_generated_while_all_clocks_were_ahead_is_replaced() {
    let due = |ahead: SignedDuration| {
        let ca = Authority::new("db", "shop", now() + ahead).expect("a CA");
        let mut stored = secret::authority(&cluster(), &ca);
        stored.metadata.managed_fields = Some(vec![ManagedFieldsEntry {
            time: Some(Time(now() + ahead)),
            ..ManagedFieldsEntry::default()
        }]);
        ca_rotation::due(&stored, now())
    };
    assert_eq!(due(days(1)), None, "ordinary clock skew");
    assert_eq!(due(days(30)), Some(Step::Introduce));
    assert_eq!(
        due(days(3_000)),
        None,
        "the local clock is more likely behind"
    );
}

#[test]
fn ca_overlap_is_not_shortened_by_a_slow_clock() {
    let behind = now() - days(40);
    let apply = |stored: &Secret, step, at| {
        let patch = ca_rotation::patch(stored, step, "db", "shop", at).expect("a patch");
        patched(stored, &patch)
    };
    let stored = secret::authority(&cluster(), &authority());
    let stored = apply(&stored, Step::Introduce, behind);
    let mut stored = apply(&stored, Step::Settle, behind);
    stored.metadata.managed_fields = Some(vec![ManagedFieldsEntry {
        time: Some(Time(now())),
        ..ManagedFieldsEntry::default()
    }]);
    assert_eq!(ca_rotation::due(&stored, now() + days(6)), None);
    assert_eq!(
        ca_rotation::due(&stored, now() + days(7)),
        Some(Step::Switch)
    );
}

#[test]
fn an_expired_ca_is_replaced_once_the_nodes_trust_its_successor() {
    let expired = now() + days(3_700);
    let minutes = SignedDuration::from_mins;
    let mut stored = secret::authority(&cluster(), &authority());
    for step in [Step::Introduce, Step::Settle] {
        assert_eq!(ca_rotation::due(&stored, expired), Some(step));
        let patch = ca_rotation::patch(&stored, step, "db", "shop", expired).expect("a patch");
        stored = patched(&stored, &patch);
    }
    let mut due = |written, after| {
        stored.metadata.managed_fields = Some(vec![ManagedFieldsEntry {
            time: Some(Time(written)),
            ..ManagedFieldsEntry::default()
        }]);
        ca_rotation::due(&stored, expired + after)
    };
    assert_eq!(due(expired, minutes(4)), None);
    assert_eq!(due(expired, minutes(5)), Some(Step::Switch));
    assert_eq!(
        due(now(), minutes(5)),
        None,
        "only the local clock says that it has expired"
    );
}

#[test]
fn rotation_recovers_from_a_clock_that_was_ahead() {
    let ahead = now() + days(3_000);
    let apply = |stored: &Secret, step: Step, at: Timestamp| {
        let patch = ca_rotation::patch(stored, step, "db", "shop", at).expect("a patch");
        patched(stored, &patch)
    };
    let ca = Authority::new("db", "shop", ahead).expect("a CA");
    let stored = secret::authority(&cluster(), &ca);
    let introduce = Some(Step::Introduce);
    assert_eq!(
        ca_rotation::due(&stored, now()),
        introduce,
        "the CA is not valid yet"
    );
    let stored = apply(&stored, Step::Introduce, ahead);
    assert_eq!(
        ca_rotation::due(&stored, now()),
        introduce,
        "nor is the next CA"
    );
    let stored = apply(&stored, Step::Introduce, now());
    let settle = Some(Step::Settle);
    assert_eq!(ca_rotation::due(&stored, now()), settle);
    let stored = apply(&stored, Step::Settle, ahead);
    assert_eq!(
        ca_rotation::due(&stored, now()),
        settle,
        "the timestamp is in the future"
    );
    let stored = apply(&stored, Step::Settle, now());
    assert_eq!(ca_rotation::due(&stored, now()), None);
    assert_eq!(
        ca_rotation::due(&stored, now() + days(7)),
        Some(Step::Switch)
    );
}

#[test]
fn rotation_step_reissues_certificates() {
    let stored = secret::authority(&cluster(), &authority());
    let ca = Authority::from_secret(&stored).expect("a CA");
    let leaf = secret::node(&cluster(), "db-1", &ca.issue(&NODE, now()).expect("issued"));
    let step = Step::Introduce;
    let patch = ca_rotation::patch(&stored, step, "db", "shop", now()).expect("a patch");
    let both = Authority::from_secret(&patched(&stored, &patch)).expect("a CA");
    assert_eq!(
        both.renewal(&leaf, &NODE, now()),
        Some(Renewal::OtherAuthority)
    );
}

#[test]
fn a_revocation_drops_every_earlier_ca_within_minutes_and_only_once() {
    let step = |stored: &Secret, step, at| {
        patched(
            stored,
            &ca_rotation::patch(stored, step, "db", "shop", at).expect("a patch"),
        )
    };
    // The key of a rotation's next CA has leaked too.
    let rotating = step(
        &secret::authority(&cluster(), &authority()),
        Step::Introduce,
        now(),
    );
    let leaked = [rotating.clone(), step(&rotating, Step::Switch, now())].map(|stored| {
        let ca = Authority::from_secret(&stored).expect("a CA");
        ca.issue(&Subject::Client, now()).expect("a certificate")
    });
    let start = ca_rotation::start_revocation(&rotating, "1", "db", "shop", now());
    let mut stored = patched(&rotating, &start.expect("a patch"));
    let mut at = now();
    let site_secrets = |stored: &Secret| {
        let mut node = Secret::default();
        secret::add_site_secrets(&mut node, &Authority::from_secret(stored).expect("a CA"));
        String::from_utf8(node.data.expect("data")["site.key"].0.clone()).expect("text")
    };
    while ca_rotation::is_revoking(&stored) {
        at += SignedDuration::from_secs(5);
        assert!(at < now() + SignedDuration::from_mins(3));
        if let Some(due) = ca_rotation::due(&stored, at) {
            let before = site_secrets(&stored);
            stored = step(&stored, due, at);
            let after = site_secrets(&stored);
            // Nodes with the files of adjacent steps accept each other's tokens.
            assert!(after.contains(before.lines().next().expect("a secret")));
            assert!(before.contains(after.lines().next().expect("a secret")));
        }
    }
    let bundle = Authority::from_secret(&stored).expect("a CA").bundle_pem();
    assert!(leaked.iter().all(|issued| !trusts(&bundle, issued)));
    assert_eq!(
        ca_rotation::last_revocation(&stored).expect("recorded"),
        "1"
    );
    assert_eq!(ca_rotation::due(&stored, at + days(30)), None);

    // The next rotation is a slow one again.
    let stored = step(&step(&stored, Step::Introduce, at), Step::Settle, at);
    assert_eq!(ca_rotation::due(&stored, at + days(6)), None);
}

#[test]
fn keys_are_p_256() {
    let issued = authority().issue(&NODE, now()).expect("a certificate");
    for pem in [&issued.certificate_pem, &issued.ca_pem] {
        let der = der(pem);
        let (_, certificate) = X509Certificate::from_der(&der).expect("parse the certificate");
        let key = certificate.public_key().parsed().expect("parse the key");
        assert_eq!(key.key_size(), 256);
    }
}

#[test]
fn a_users_name_is_its_common_name_but_no_dns_name() {
    let (authority, subject) = (authority(), Subject::User("db-1", Credential::default()));
    let issued = authority.issue(&subject, now()).expect("issue");
    let der = der(&issued.certificate_pem);
    let (_, certificate) = X509Certificate::from_der(&der).expect("a certificate");
    let name = certificate.subject().iter_common_name().next();
    assert_eq!(name.expect("a common name").as_str(), Ok("db-1"));
    assert_eq!(subject.names(), ["db-1.user.standby.dev"]);

    let stored = secret::leaf(&cluster(), "db-user-db-1".into(), &issued);
    assert_eq!(authority.renewal(&stored, &subject, now()), None);
    let later = authority.renewal(&stored, &subject, now() + days(800));
    assert!(matches!(later, Some(Renewal::Due(_))), "{later:?}");
}

#[test]
fn a_certificate_is_replaced_with_its_credential_or_a_foreign_key() {
    let authority = authority();
    let subjects = [0, 1, 2].map(|serial| Subject::User("shop", Credential { serial, nonce: 0 }));
    for (at, subject) in subjects.iter().enumerate() {
        let mut issued = authority.issue(subject, now()).expect("issue");
        let stored = secret::leaf(&cluster(), "shop".into(), &issued);
        for (other, wanted) in subjects.iter().enumerate() {
            let expected = (other != at).then_some(Renewal::Withdrawn);
            assert_eq!(authority.renewal(&stored, wanted, now()), expected);
        }
        issued.key_pem = authority.issue(subject, now()).expect("issue").key_pem;
        let stored = secret::leaf(&cluster(), "shop".into(), &issued);
        assert_eq!(
            authority.renewal(&stored, subject, now()),
            Some(Renewal::OtherKey)
        );
    }
}
