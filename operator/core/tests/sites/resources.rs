//! The objects and certificates that connect sites.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::pki::{Authority, Renewal, Subject};
use standby_operator_core::resources::{feed, network_policy, pdb, pod, secret};
use standby_operator_core::spec::validate::{InvalidCluster, ValidatedCluster, validate};
use x509_parser::pem::parse_x509_pem;

use super::replica_of;
use crate::simulation::operator::{resource, settings, valid_spec};
use crate::support::assert_snapshot;

fn validated(field: &str, value: Value) -> Result<ValidatedCluster, InvalidCluster> {
    let mut spec = valid_spec();
    spec[field] = value;
    validate(&resource("u-1", &spec), &settings(), None)
}

fn home() -> ValidatedCluster {
    let feed = json!({"serviceType": "NodePort", "nodePort": 30_383, "from": ["10.1.0.0/16"],
        "serviceAnnotations": {"example.org/internal": "true"}, "sites": [{"name": "b"}]});
    validated("feed", feed).expect("a valid spec")
}

#[test]
fn a_feed_has_a_service_and_a_policy_and_restarts_no_pod() {
    let home = home();
    let policy = network_policy::network_policy(&home).expect("a policy");
    let objects = json!({
        "service": feed::service(&home),
        "ports": endpoint_slice::feed(&home, Family::V4, &[]).ports,
        "lastRule": policy.spec.and_then(|spec| spec.ingress?.pop()),
    });
    assert_snapshot("sites", "feed_objects", &format!("{objects:#}"));
    let plain = validated("feed", Value::Null).expect("a valid spec");
    assert_eq!(feed::service(&plain), None);
    assert_eq!(pod::pod(&home, "db-1"), pod::pod(&plain, "db-1"));
}

#[test]
fn a_replica_shares_the_cluster_id_and_starts_without_its_secret() {
    let cluster = validated("replicaOf", replica_of("b")).expect("a valid spec");
    let pod = json!(pod::pod(&cluster, "db-1").spec);
    let args = pod["containers"][0]["args"].as_array().expect("arguments");
    for flag in ["--cluster-id=c0ffee", "--site-dir=/etc/standby/site"] {
        assert!(args.contains(&json!(flag)), "{flag}");
    }
    let secret = &pod["volumes"][2]["secret"];
    assert_eq!(
        (&secret["secretName"], &secret["optional"]),
        (&json!("up"), &json!(true))
    );
}

#[test]
fn the_budget_of_a_replica_cluster_leaves_out_its_groups() {
    let mut cluster = validated("replicaOf", replica_of("b")).expect("a valid spec");
    cluster.never_promoted = true;
    let budget = json!(pdb::pod_disruption_budget(&cluster, 2));
    let expected = json!([{"key": "standby.dev/group", "operator": "DoesNotExist"}]);
    assert_eq!(budget["spec"]["selector"]["matchExpressions"], expected);
}

#[test]
fn malformed_addresses_are_invalid() {
    let mut replica_of = replica_of("b");
    replica_of["endpoints"] = json!(["other:99999"]);
    for (field, value, expected) in [
        (
            "feed",
            json!({"from": ["10.1.0.0"]}),
            "spec.feed.from must be a CIDR block",
        ),
        (
            "feed",
            json!({"from": ["10.1.0.0/33"]}),
            "was \"10.1.0.0/33\"",
        ),
        (
            "feed",
            json!({"sites": [{"name": "a.b"}]}),
            "spec.feed.sites.name must be",
        ),
        (
            "replicaOf",
            replica_of,
            "spec.replicaOf.endpoints must be HOST:PORT",
        ),
    ] {
        let error = validated(field, value).expect_err("invalid").to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_site_certificate_is_unknown_to_the_cluster_ca_and_is_renewed() {
    let now: Timestamp = "2026-03-01T12:00:00Z".parse().expect("a time");
    let [own, feed] =
        ["db", "feed.db"].map(|name| Authority::new(name, "shop", now).expect("a CA"));
    let site = Subject::Site("b");
    assert_eq!(site.names(), ["b.feed.standby.dev"]);
    let issued = feed.issue(&site, now).expect("a certificate");
    let is_signed_by = |authority: &Authority| {
        let pems = [&issued.certificate_pem, authority.certificate_pem()];
        let [leaf, ca] = pems.map(|pem| parse_x509_pem(pem.as_bytes()).expect("PEM").1);
        let [leaf, ca] = [&leaf, &ca].map(|pem| pem.parse_x509().expect("X.509"));
        leaf.verify_signature(Some(ca.public_key())).is_ok()
    };
    assert!(is_signed_by(&feed) && !is_signed_by(&own));

    let name = standby_api::site::site_secret_name(&home().name, "b");
    let stored = secret::leaf(&home(), name, &issued);
    assert_eq!(feed.renewal(&stored, &site, now), None);
    let later = now + SignedDuration::from_hours(24 * 2 * 365);
    assert_eq!(
        feed.renewal(&stored, &site, later),
        Some(Renewal::Due(issued.renew_at))
    );
}

#[test]
fn a_group_member_is_certified_for_its_service() {
    let names = |pod| Subject::of_node("db", "shop", pod).names();
    let service = "db-eu-ro.shop.svc".to_owned();
    assert!(names("db-eu-1").contains(&service) && !names("db-1").contains(&service));
}
