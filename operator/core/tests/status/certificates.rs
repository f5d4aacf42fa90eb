//! Warnings about the certificates that the user supplies.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::{Value, json};
use standby_api::reasons::EventReason;
use standby_api::reasons::EventReason::{CertificateExpired, CertificateExpiring};
use standby_operator_core::resources::expiry::{Purpose, Supplied};
use standby_operator_core::spec::validate::validate;
use time::OffsetDateTime;

use crate::simulation::Sim;
use crate::simulation::operator::{resource, settings};

/// A certificate's common name, and its first and last hour.
type Validity = (&'static str, i64, i64);

const DAY: i64 = 24;

fn at(hour: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_hours(500_000 + hour)
}

fn secret(key: &str, certificates: &[Validity]) -> Secret {
    let date = |hour| OffsetDateTime::from_unix_timestamp(at(hour).as_second()).expect("a date");
    let pem = |&(name, from, until): &Validity| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (date(from), date(until));
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("a certificate").pem()
    };
    let text: String = certificates.iter().map(pem).collect();
    Secret {
        data: Some([(key.to_owned(), ByteString(text.into_bytes()))].into()),
        ..Secret::default()
    }
}

fn spec_with_every_secret() -> Value {
    json!({
        "storage": {"size": "1Gi"},
        "tls": {"serverSecret": {"name": "server"}, "clientCASecret": {"name": "tenants", "key": "all.pem"}},
        "backup": {"store": {"url": "s3://b", "credentialsSecret": {"name": "s3"}, "caSecret": {"name": "store"}}},
        "bootstrap": {"etcd": {"endpoints": ["https://a:2379"], "credentialsSecret": {"name": "old"}, "follow": true}},
    })
}

/// The place `SECRET/KEY`, if the operator reads it.
fn place(name: &str, is_mirroring: bool) -> Option<Supplied> {
    let resource = resource("c0ffee", &spec_with_every_secret());
    let cluster = validate(&resource, &settings(), None).expect("a valid spec");
    let mut all = Supplied::all(&cluster, is_mirroring).into_iter();
    all.find(|place| format!("{}/{}", place.secret, place.key) == name)
}

/// Lets the operator read `certificates` at the place `name` in `hour`, and returns the Events.
fn read(sim: &mut Sim, name: &str, certificates: &[Validity], hour: i64) -> Vec<EventReason> {
    let place = place(name, true).expect(name);
    let expiry = place.expiry(&secret(&place.key, certificates));
    let read = [(place, expiry.expect("a certificate"))];
    let reconciler = &mut sim.operator.reconciler;
    let events = reconciler.on_certificates_read(&read, at(hour));
    sim.step();
    events.iter().map(|event| event.reason).collect()
}

fn reporting_conditions(sim: &Sim) -> Vec<String> {
    let conditions = sim.status().conditions.iter();
    let reporting = conditions.filter(|found| found.reason == "CertificateExpired");
    reporting
        .map(|found| format!("{}={}", found.type_, found.status))
        .collect()
}

#[test]
fn every_supplied_certificate_is_warned_of_once_and_reported_until_it_is_renewed() {
    let healthy = Sim::new(3);
    let stalled = &["Stalled=True"][..];
    for (name, conditions) in [
        (
            "server/tls.crt",
            &["Ready=False", "Available=False", "Stalled=True"][..],
        ),
        ("db-ca/tls.crt", &["Ready=False", "Stalled=True"]),
        ("tenants/all.pem", stalled),
        ("db-feed-ca/tls.crt", stalled),
        ("store/ca.crt", stalled),
        ("old/ca.crt", stalled),
        ("old/tls.crt", stalled),
    ] {
        let sim = &mut healthy.clone();
        let old = [("a", 0, 400 * DAY)];
        assert_eq!(read(sim, name, &old, 369 * DAY), []);
        assert_eq!(read(sim, name, &old, 371 * DAY), [CertificateExpiring]);
        assert_eq!(read(sim, name, &old, 399 * DAY), []);
        assert_eq!(sim.status().conditions, healthy.status().conditions);

        assert_eq!(read(sim, name, &old, 401 * DAY), [CertificateExpired]);
        assert_eq!(reporting_conditions(sim), conditions, "{name}");
        let (secret, key) = name.split_once('/').unwrap();
        let start =
            format!("a certificate in {key} of Secret {secret} expired at 2028-02-19T08:00:00Z");
        let message = &sim.find_condition("Stalled").message;
        assert!(message.starts_with(&start), "{message}");
        assert!(sim.status().phase.as_ref().unwrap().contains("expired"));

        sim.restart_operator();
        sim.step();
        assert_eq!(reporting_conditions(sim), conditions, "{name}");
        assert_eq!(read(sim, name, &[("a", 0, 800 * DAY)], 401 * DAY), []);
        assert_eq!(sim.condition("Ready"), "True/ClusterIsReady");
        assert_eq!(sim.condition("Stalled"), "False/Progressing");
    }
}

#[test]
fn a_short_lived_certificate_is_warned_of_only_after_its_issuer_would_have_renewed_it() {
    let sim = &mut Sim::new(3);
    for life in [DAY, 6 * DAY, 45 * DAY, 90 * DAY] {
        let mut events = |hour| read(sim, "server/tls.crt", &[("a", 0, life)], hour);
        assert_eq!(events(life * 5 / 6), [], "{life} h");
        assert_eq!(events(life - 1), [CertificateExpiring], "{life} h");
    }
}

#[test]
fn an_old_certificate_among_others_counts_unless_they_replace_it() {
    let healthy = Sim::new(3);
    for (name, other, events) in [
        ("server/tls.crt", "b", &[CertificateExpired][..]),
        ("tenants/all.pem", "b", &[CertificateExpired]),
        ("tenants/all.pem", "a", &[]),
        ("store/ca.crt", "b", &[]),
    ] {
        let bundle = [(other, 0, 100 * DAY), ("a", 0, DAY)];
        let found = read(&mut healthy.clone(), name, &bundle, 2 * DAY);
        assert_eq!(found, events, "{name} {other}");
    }
}

#[test]
fn an_expired_client_ca_stalls_the_cluster_only_once_no_other_is_valid() {
    let sim = &mut Sim::new(3);
    let bundle = [("a", 0, DAY), ("b", 0, 100 * DAY)];
    for (day, stalled) in [(2, "False/Progressing"), (101, "True/CertificateExpired")] {
        let events = read(sim, "tenants/all.pem", &bundle, day * DAY);
        assert_eq!(events, [CertificateExpired]);
        assert_eq!(sim.condition("Stalled"), stalled);
    }
}

#[test]
fn the_certificates_for_a_followed_etcd_do_not_count_after_the_cutover() {
    assert_eq!(place("old/tls.crt", false), None);
}

#[test]
fn a_renewal_that_is_appended_does_not_replace_the_certificate_that_is_presented() {
    let healthy = Sim::new(3);
    let appended = [("a", 0, DAY), ("a", 0, 100 * DAY)];
    for name in ["server/tls.crt", "old/tls.crt"] {
        let events = read(&mut healthy.clone(), name, &appended, 2 * DAY);
        assert_eq!(events, [CertificateExpired], "{name}");
    }
}

#[test]
fn a_replaced_server_secret_counts_while_the_pods_still_mount_it() {
    let resource = resource("c0ffee", &spec_with_every_secret());
    let old = validate(&resource, &settings(), None).expect("a valid spec");
    let mut cluster = old.clone();
    cluster
        .pod
        .tls
        .server_secret
        .as_mut()
        .expect("a Secret")
        .name = "server-2".into();
    cluster.history.last_healthy = Some(old.into());
    let all = Supplied::all(&cluster, false).into_iter();
    let servers = all.filter(|place| place.purpose == Purpose::Server);
    let servers: Vec<_> = servers.map(|place| place.secret).collect();
    assert_eq!(servers, ["server", "server-2"]);
}
