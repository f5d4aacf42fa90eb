//! The verbs for sites, and replica groups in the other verbs.

use clap::Parser;
use json_patch::merge;
use serde_json::{Value, json};
use standby_api::site::Token;
use standby_core::{ClusterId, Epoch, Index, Position};
use standby_kubectl::cli::Arguments;
use standby_kubectl::render::Render;
use standby_operator_core::spec::requests::Requests;

use crate::fixtures::{healthy, now, typed};
use crate::output::{assert_snapshot, status};
use crate::server::Server;
use crate::verbs::{error, run};

const SECRET: &str = "/api/v1/namespaces/shop/secrets/db-site-b";

/// A home site with the site `b` and the replica group `eu`.
fn home() -> Value {
    let member = |serial: u8, source: &str| {
        json!({"name": format!("db-eu-{serial}"), "host": "host-9", "zone": "eu", "reachable": true,
            "serving": true, "source": source, "lagMs": 1_250, "lagBytes": 3_300_000,
            "reason": "it follows its source"})
    };
    let mut cluster = healthy();
    let patch = json!({
        "spec": {
            "placement": {"nodeSelector": {"disk": "local"}},
            "storage": {"storageClassName": "only-here"},
            "replicaGroups": [{"name": "eu", "instances": 2}],
            "feed": {"serviceType": "NodePort", "nodePort": 30_383, "sites": [{"name": "b"}]},
        },
        "status": {
            "replicaGroups": [{"name": "eu", "promotion": "Never", "instances": 2,
                "readyInstances": 2, "inSync": true, "reason": "InSync", "message": "caught up",
                "lagMs": 1_250, "lagBytes": 3_300_000,
                "nodes": [member(1, "db-3"), member(2, "db-eu-1")]}],
            "site": {"role": "Home", "clusterId": "c0ffee", "sites": [{"name": "b",
                "connected": true, "lagBytes": 512, "certificateExpires": "2029-11-18T12:00:00Z"}]},
        },
    });
    merge(&mut cluster, &patch);
    cluster
}

fn replica(site: &Value) -> Value {
    let mut cluster = healthy();
    cluster["status"] = json!({"site": {"role": "Replica", "clusterId": "c0ffee", "epoch": 7}});
    merge(&mut cluster["status"]["site"], site);
    cluster
}

fn with_secret() -> Server {
    let server = Server::with(&[home()]);
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": "db-site-b", "namespace": "shop", "uid": "1", "resourceVersion": "9"},
        "data": {"ca.crt": "Y2E=", "tls.crt": "Y3J0", "tls.key": "a2V5"}});
    server.with_state(|state| state.objects.insert(SECRET.into(), secret));
    server
}

/// Runs a verb, and parses the annotations that it wrote as the operator does.
async fn requested(cluster: Value, line: &str) -> Requests {
    let server = Server::with(&[cluster]);
    run(&server, line).await.expect("the verb succeeds");
    let annotations = server.patches()[0].body["metadata"]["annotations"].clone();
    let requests = Requests::read(&serde_json::from_value(annotations).expect("annotations"));
    assert_eq!(requests.given[0].error, None);
    requests
}

async fn assert_refused(cluster: Value, line: &str, expected: &str) {
    let server = Server::with(&[cluster]);
    let error = error(&server, line).await;
    assert!(error.to_string().contains(expected), "{error}");
    assert_eq!((error.exit_code(), server.patches().len()), (4, 0));
}

#[test]
fn status_shows_groups_and_sites() {
    let document = status(&home());
    let text = document.render(now());
    let from = text.find("GROUP ");
    let until = text.find("\nFAILOVER ");
    let tables = &text[from.expect("groups")..until.expect("failovers")];
    assert_snapshot("status_groups_and_sites.txt", tables);
    let status = &json!(document)["status"];
    assert_eq!(status["replicaGroups"][0]["lagMs"], 1_250);
    assert_eq!(status["site"]["sites"][0]["lagBytes"], 512);
}

#[test]
fn status_of_a_replica_cluster_shows_its_lag() {
    let text = |site| status(&replica(&site)).render(now());
    let known = text(json!({"lagMs": 61_900, "lagBytes": 2_048}));
    assert!(known.contains("61.9s; 2.0KiB behind"), "{known}");
    let never_current = text(json!({}));
    assert!(never_current.contains("unknown"), "{never_current}");
}

#[tokio::test]
async fn the_manifest_has_the_secret_and_a_portable_cluster() {
    let line = "site-manifest db b --endpoint feed.example.org:2383";
    let (text, _) = run(&with_secret(), line).await.expect("a manifest");
    assert_snapshot("site_manifest.txt", &text);
    let (list, _) = run(&with_secret(), &format!("{line} -o json"))
        .await
        .expect("a manifest");
    let list: Value = serde_json::from_str(&list).expect("JSON");
    let replica_of = typed(&list["items"][1]).spec.replica_of;
    let secret_name = replica_of.expect("a replica cluster").secret_name;
    assert_eq!(list["items"][0]["metadata"], json!({"name": secret_name}));
}

#[tokio::test]
async fn the_manifest_for_an_existing_cluster_changes_nothing_else() {
    let printed = async |flags: &str| {
        let line = format!("site-manifest db b {flags}");
        let (text, _) = run(&with_secret(), &line).await.expect("a manifest");
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    let replica_of = json!({"site": "b", "clusterId": "c0ffee", "endpoints": ["a:1"],
        "secretName": "db-upstream"});
    let patch = printed("--existing --endpoint a:1").await;
    assert_eq!(patch, json!({"spec": {"replicaOf": replica_of}}));
    let list = printed("--secret-only -o json").await;
    let secret = &list["items"][0];
    let more = &list["items"][1];
    assert_eq!(
        (&secret["metadata"]["name"], more),
        (&json!("db-upstream"), &Value::Null)
    );
}

#[tokio::test]
async fn the_manifest_needs_a_listed_site_and_its_secret() {
    let unlisted = "site-manifest db c --endpoint a:1";
    assert_refused(home(), unlisted, "has no site \"c\"").await;
    let early = "site-manifest db b --endpoint a:1";
    assert_refused(home(), early, "db-site-b has not been issued yet").await;
}

#[test]
fn incomplete_or_malformed_arguments_are_usage_errors() {
    for line in [
        "site-manifest db b",
        "site-manifest db b --endpoint feed.example.org",
        "promote-site db",
        "promote-site db --token v1:c0ffee:b:8:7:10:0:0:00000000",
        "promote-site db --accept-data-loss --reason fire",
        "rejoin db --cluster shop/db",
    ] {
        let args = std::iter::once("kubectl-standby").chain(line.split(' '));
        assert!(Arguments::try_parse_from(args).is_err(), "{line}");
    }
}

#[tokio::test]
async fn the_operator_understands_every_site_request() {
    let demote = requested(home(), "demote db --to b").await.site.demote;
    assert_eq!(demote, Some(("b".to_owned(), Epoch(7))));

    let token = Token {
        cluster_id: ClusterId("c0ffee".into()),
        site: "b".into(),
        epoch: Epoch(8),
        last: Position::new(Epoch(7), Index(10)),
        loss: None,
    };
    let line = format!("promote-site db --token {token}");
    let promote = requested(replica(&json!({})), &line).await.site.promote;
    assert_eq!(promote, Some(token));

    let line = "promote-site db --accept-data-loss --cluster shop/db --reason \"fire\"";
    let force = requested(replica(&json!({})), line).await.site.force;
    let force = force.expect("an approval");
    assert_eq!((force.epoch, force.by.as_str()), (7, "ada@example.org"));
    assert_eq!(force.why, "\"fire\"");

    let diverged = replica(&json!({"diverged": ["db-1/0000000000000001"]}));
    let line = "rejoin db --accept-data-loss --cluster shop/db";
    assert_eq!(requested(diverged, line).await.site.discard.len(), 1);
}

#[tokio::test]
async fn a_request_at_the_wrong_site_is_refused() {
    let force = "promote-site db --accept-data-loss --reason fire --cluster";
    let at_home = format!("{force} shop/db");
    assert_refused(home(), &at_home, "not a replica cluster").await;
    let replica = replica(&json!({}));
    let other = format!("{force} bank/db");
    assert_refused(replica.clone(), &other, "--cluster must match").await;
    assert_refused(replica.clone(), "demote db --to b", "not the home site").await;
    assert_refused(replica.clone(), "promote db db-1", "has no primary").await;
    assert_refused(replica, "switchover db", "has no primary").await;
}

#[tokio::test]
async fn a_node_that_never_takes_over_is_refused() {
    let forced =
        "promote db db-eu-1 --accept-data-loss --loses-up-to 9 --cluster shop/db --reason x";
    for line in ["promote db db-eu-1", "switchover db --to db-eu-2", forced] {
        assert_refused(home(), line, "group eu has promotion: Never").await;
    }
}

#[tokio::test]
async fn the_cluster_of_a_group_member_is_found() {
    let fenced = requested(home(), "fence db-eu-1 db-3").await.fenced;
    assert_eq!(fenced, ["db-3".to_owned(), "db-eu-1".to_owned()].into());
}
