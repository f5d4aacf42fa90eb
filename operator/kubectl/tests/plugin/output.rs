//! Snapshots of every document, as text and as JSON. Run with `INSTA_UPDATE=always` to accept
//! changes.

use clap::CommandFactory;
use serde::Serialize;
use serde_json::{Value, json};
use standby_kubectl::cli::Arguments;
use standby_kubectl::document::{
    ChangeDocument, Header, ListDocument, Omission, OperatorDocument, PlanDocument, StatusDocument,
    WhyDocument,
};
use standby_kubectl::render::{Render, manifest};
use standby_kubectl::report::{Entry, pack, standard_omissions};
use standby_kubectl::request::{self, Approval, DataLossApproval, PodIdentity, Progress, Request};

use crate::fixtures::{
    blocked, failing_over, healthy, hibernated, manual, new, now, paused, standby_down,
    switched_over, switchover_refused, time, typed,
};

/// Compares `text` with `snapshots/<name>.snap`.
pub fn assert_snapshot(name: &str, text: &str) {
    insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(name, text);
    });
}

fn assert_json(name: &str, document: &impl Serialize) {
    let json = serde_json::to_string_pretty(document).expect("a document serializes");
    assert_snapshot(&format!("{name}.json"), &json);
}

fn assert_text_and_json(name: &str, document: &(impl Serialize + Render)) {
    assert_snapshot(&format!("{name}.txt"), &document.render(now()));
    assert_json(name, document);
}

fn operator(renewed: &str, is_leader: bool) -> Vec<OperatorDocument> {
    vec![OperatorDocument {
        namespace: "standby-system".into(),
        holder: Some("standby-6d5f7c9b8-x2x4q".into()),
        renewed: Some(time(renewed)),
        is_leader,
    }]
}

pub fn status(cluster: &Value) -> StatusDocument {
    StatusDocument::new(
        &typed(cluster),
        Some(operator("2026-11-21T11:59:59Z", true)),
    )
}

fn header(kind: &'static str) -> Header {
    Header {
        kind,
        ..status(&healthy()).header
    }
}

#[test]
fn status_of_a_healthy_cluster() {
    assert_text_and_json("status_healthy", &status(&healthy()));
}

#[test]
fn status_of_a_zeo_cluster_shows_client_configuration() {
    let mut cluster = healthy();
    cluster["spec"]["interface"] = "Zeo".into();
    let document = status(&cluster);
    assert_text_and_json("status_zeo", &document);
    assert!(!document.render(now()).to_lowercase().contains("etcd"));
    cluster["spec"]["tls"]["client"] = "Disabled".into();
    cluster["spec"]["zeo"]["storageName"] = "main".into();
    assert_snapshot("status_zeo_plaintext.txt", &status(&cluster).render(now()));
}

#[test]
fn status_lists_the_options_for_manual_intervention() {
    assert_text_and_json("status_manual", &status(&manual()));
    assert_text_and_json("status_blocked", &status(&blocked()));
}

#[test]
fn status_during_a_failover_without_permission_to_list_leases() {
    let document = StatusDocument::new(&typed(&failing_over()), None);
    assert_text_and_json("status_failing_over", &document);
}

#[test]
fn status_of_a_paused_cluster_with_an_expired_operator_lease() {
    let operators = operator("2026-11-21T11:50:00Z", false);
    let document = StatusDocument::new(&typed(&paused()), Some(operators));
    assert_text_and_json("status_paused", &document);
}

#[test]
fn status_of_an_unreconciled_cluster() {
    let document = StatusDocument::new(&typed(&new()), Some(Vec::new()));
    assert_text_and_json("status_new", &document);
}

#[test]
fn status_of_a_hibernated_cluster() {
    let document = StatusDocument::new(&typed(&hibernated()), None);
    assert_snapshot("status_hibernated.txt", &document.render(now()));
}

#[test]
fn status_of_all_clusters() {
    let items = [new(), switched_over(), manual()]
        .iter()
        .map(status)
        .collect();
    assert_text_and_json("status_all", &ListDocument::new("Status", items));
    let empty = ListDocument::<StatusDocument>::new("Status", Vec::new());
    assert_snapshot("status_none.txt", &empty.render(now()));
}

#[test]
fn plan_of_all_clusters_names_what_each_awaits_in_an_upgrade() {
    let plan = |(name, wave, state, message): (&str, i32, &str, &str)| {
        let mut cluster = healthy();
        cluster["metadata"]["name"] = json!(name);
        cluster["spec"]["maintenance"] = json!({"wave": wave});
        cluster["status"]["rollout"] = json!({"upgrade": {"image": "standby-node:2",
            "state": state, "since": "2026-01-01T00:00:00Z", "message": message}});
        PlanDocument::new(&typed(&cluster))
    };
    let items = [
        ("live", 1, "Waiting", "shop/test tries the image first"),
        (
            "test",
            0,
            "Soaking",
            "the cluster must stay Ready for 300 s",
        ),
    ];
    assert_text_and_json(
        "plan_upgrade",
        &ListDocument::new("Plan", items.map(plan).into()),
    );
}

#[test]
fn plan_in_each_state() {
    let plan = |cluster: Value| PlanDocument::new(&typed(&cluster));
    assert_text_and_json("plan_healthy", &plan(healthy()));
    assert_text_and_json("plan_failing_over", &plan(failing_over()));
    assert_text_and_json("plan_paused", &plan(paused()));
    assert_text_and_json("plan_manual", &plan(manual()));
    let items = vec![plan(new()), plan(failing_over())];
    assert_text_and_json("plan_all", &ListDocument::new("Plan", items));
}

#[test]
fn why_in_each_state() {
    for (name, cluster, verdict) in [
        ("why_healthy", healthy(), "NotNeeded"),
        ("why_manual", manual(), "AwaitsPerson"),
        ("why_blocked", blocked(), "Blocked"),
        ("why_failing_over", failing_over(), "GoingOn"),
        ("why_unsafe", standby_down(), "Impossible"),
        ("why_paused", paused(), "Off"),
        ("why_new", new(), "Unknown"),
    ] {
        let document = WhyDocument::new(&typed(&cluster));
        assert_eq!(
            serde_json::json!(document.failover.verdict),
            verdict,
            "{name}"
        );
        assert_text_and_json(name, &document);
    }
}

#[test]
fn a_stall_that_concerns_no_failover_blocks_none() {
    for reason in ["RolledBack", "CertificateExpired", "FinalizerPending"] {
        let mut cluster = typed(&healthy());
        let conditions = &mut cluster.status.as_mut().unwrap().conditions;
        let stalled = conditions.iter_mut().find(|found| found.type_ == "Stalled");
        let stalled = stalled.unwrap();
        (stalled.status, stalled.reason) = ("True".into(), reason.into());
        let verdict = WhyDocument::new(&cluster).failover.verdict;
        assert_eq!(serde_json::json!(verdict), "NotNeeded", "{reason}");
    }
}

/// The document for applying `request` to `cluster`.
fn applied(cluster: &Value, request: &Request) -> ChangeDocument {
    let change = request::change(&typed(cluster), request).expect("the request is accepted");
    let patch = change.patch(Some("41"));
    ChangeDocument {
        header: header("Change"),
        verb: change.verb,
        dry_run: false,
        changed: patch.is_some(),
        patch,
        message: change.message,
        notes: change.notes,
        outcome: None,
    }
}

/// The document for applying `request` to a healthy cluster and waiting until it is `after`.
fn awaited(request: &Request, after: &Value) -> ChangeDocument {
    let change = request::change(&typed(&healthy()), request).expect("the request is accepted");
    match request::progress(&change.goal, &[], &typed(after)) {
        Progress::Finished(outcome) => ChangeDocument {
            outcome: Some(outcome),
            ..applied(&healthy(), request)
        },
        Progress::Pending(message) => panic!("still pending: {message}"),
    }
}

#[test]
fn switchover_output() {
    let to = |node: &str| Request::Switchover {
        to: Some(node.into()),
    };
    assert_text_and_json("switchover", &awaited(&to("db-1"), &switched_over()));
    let refused = awaited(&to("db-3"), &switchover_refused());
    assert_text_and_json("switchover_refused", &refused);
    let dry_run = ChangeDocument {
        dry_run: true,
        ..applied(&healthy(), &to("db-3"))
    };
    assert_text_and_json("switchover_dry_run", &dry_run);
    assert_text_and_json("switchover_nothing", &applied(&healthy(), &to("db-2")));
}

#[test]
fn maintenance_verb_output() {
    let fence = Request::Fence {
        nodes: vec!["db-2".into()],
        stop_writes: false,
    };
    let restart = Request::Restart {
        nodes: Some(vec!["db-3".into()]),
        pods: vec![PodIdentity {
            name: "db-3".into(),
            uid: "5f0c7c57-2f0f-4f5e-9a3a-0f6f1f9f3a11".into(),
        }],
    };
    for (name, cluster, request) in [
        ("fence", healthy(), fence),
        ("unfence", paused(), Request::Unfence { nodes: None }),
        ("pause", healthy(), Request::Pause(true)),
        ("resume", paused(), Request::Pause(false)),
        ("hibernate", healthy(), Request::Hibernate(true)),
        ("restart", healthy(), restart),
    ] {
        assert_text_and_json(name, &applied(&cluster, &request));
    }
}

fn forced_promotion(loses_up_to: i64) -> Request {
    let approval = Approval {
        confirm: "shop/db".into(),
        by: "ada@example.org".into(),
        reason: "db-1 and db-2 lost with rack 4".into(),
    };
    Request::Promote {
        node: "db-3".into(),
        loss: Some(DataLossApproval {
            approval,
            loses_up_to,
        }),
    }
}

#[test]
fn promote_output() {
    let promote = |node: &str| Request::Promote {
        node: node.into(),
        loss: None,
    };
    assert_text_and_json("promote", &applied(&manual(), &promote("db-1")));
    let forced = applied(&blocked(), &forced_promotion(120_433));
    assert_text_and_json("promote_with_loss", &forced);
    for (name, request) in [
        ("promote_refused", promote("db-3")),
        ("promote_loss_too_low", forced_promotion(120_000)),
    ] {
        let error = request::change(&typed(&blocked()), &request).expect_err("it is refused");
        let hint = error.hint().expect("a refusal has a hint");
        assert_snapshot(
            &format!("{name}.txt"),
            &format!("error: {error}\nhint: {hint}\n"),
        );
        assert_json(name, &standby_kubectl::document::ErrorDocument::new(&error));
    }
}

#[test]
fn report_summary_and_manifest() {
    let entry = |file: &str, what: &str| Entry {
        file: file.into(),
        what: what.into(),
        content: "x".repeat(1_500),
    };
    let entries = [
        entry("status.txt", "output of `status`"),
        entry("logs/nodes/db-1.node.log", "the last 5000 lines"),
    ];
    let mut omissions = standard_omissions();
    omissions.push(Omission {
        what: "nodes".into(),
        why: "not allowed to list nodes".into(),
    });
    let mut document = pack::document(header("Report"), now(), &entries, omissions);
    document.plugin_version = "0.1.0";
    assert_snapshot("manifest.txt", &manifest(&document));
    document.archive = Some("standby-report-shop-db-20261121T120000Z.zip".into());
    assert_text_and_json("report", &document);
}

#[test]
fn help() {
    let help = Arguments::command().term_width(100).render_long_help();
    assert_snapshot("help.txt", &help.to_string());
}
