//! The verb `cutover`.

use std::future::pending;
use std::time::Duration;

use json_patch::merge;
use serde_json::{Value, json};
use standby_api::migration::CutoverStep::{
    Abort, Cancel, Check, Finish, FinishRunning, Force, Freeze,
};
use standby_api::migration::{ANNOTATION_CUTOVER, CutoverRequest, CutoverStep};
use standby_kubectl::cli::Cutover;
use standby_kubectl::cutover::{CutoverDocument, perform};
use standby_kubectl::error::Result;
use tokio::time::sleep;

use crate::fixtures::healthy;
use crate::server::Server;
use crate::verbs::{error, run};

/// A step, its outcome, and the mirror's phase afterward.
type Answer = (CutoverStep, &'static str, &'static str);

const SUCCESS: [Answer; 7] = [
    (Check, "Done", "Following"),
    (Freeze, "Done", "Frozen"),
    (Finish, "Done", "Finished"),
    (FinishRunning, "Done", "Finished"),
    (Abort, "Done", "Following"),
    (Cancel, "Done", "Following"),
    (Force, "Done", "Finished"),
];

fn request(object: &Value) -> CutoverRequest {
    let value = object["metadata"]["annotations"][ANNOTATION_CUTOVER].as_str();
    value.and_then(CutoverRequest::parse).expect("a request")
}

/// A following cluster whose steps succeed, apart from `exceptions`.
fn following(exceptions: &'static [Answer]) -> Server {
    let mut cluster = healthy();
    let patch = json!({
        "metadata": {"uid": "c0ffee"},
        "spec": {"bootstrap": {"etcd": {"endpoints": ["http://etcd:2379"], "follow": true}}},
        "status": {"mirror": {"phase": "Following", "sourceRevision": 9, "revision": 7, "lagMs": 40}},
    });
    merge(&mut cluster, &patch);
    let operator = move |cluster: &mut Value| {
        let request = request(cluster);
        let mut answers = exceptions.iter().chain(&SUCCESS);
        let (_, outcome, phase) = answers
            .find(|(step, ..)| *step == request.step)
            .expect("an answer");
        cluster["status"]["mirror"]["phase"] = json!(phase);
        cluster["status"]["orders"] = json!([{
            "order": "cutover", "value": request.to_string(), "outcome": outcome,
            "reason": format!("{} is {outcome}", request.step), "time": "2026-11-21T09:00:00Z",
        }]);
    };
    let server = Server::with(&[cluster]);
    server.with_state(|state| state.on_patch = Some(Box::new(operator)));
    server
}

fn steps(server: &Server) -> Vec<CutoverStep> {
    server
        .patches()
        .iter()
        .map(|patch| request(&patch.body).step)
        .collect()
}

fn arguments() -> Cutover {
    Cutover {
        cluster: None,
        dry_run: false,
        freeze_only: false,
        leave_etcd_running: false,
        abort: false,
        accept_data_loss: false,
        confirm: None,
        yes: false,
        timeout: Duration::from_mins(10),
    }
}

/// A user who gives `answers`, and presses Ctrl-C after a minute.
async fn interact(server: &Server, answers: &[bool]) -> Result<CutoverDocument> {
    let args = arguments();
    let mut answers = answers.iter();
    let confirm = async |_: &str| match answers.next() {
        Some(answer) => *answer,
        None => pending().await,
    };
    let interrupt = sleep(Duration::from_mins(1));
    Box::pin(perform(&server.client(), &args, confirm, interrupt)).await
}

#[tokio::test(start_paused = true)]
async fn source_is_frozen_only_after_a_yes_and_thawed_after_a_no_or_an_interrupt() {
    for (answers, expected) in [
        (&[][..], &[Check][..]),
        (&[false], &[Check]),
        (&[true], &[Check, Freeze, Cancel]),
        (&[true, false], &[Check, Freeze, Cancel]),
        (&[true, true], &[Check, Freeze, Finish]),
    ] {
        let server = following(&[]);
        let result = interact(&server, answers).await;
        assert_eq!(steps(&server), expected);
        assert_eq!(result.is_ok(), answers == [true, true]);
    }
}

#[tokio::test(start_paused = true)]
async fn script_continues_its_freeze_and_a_dry_run_does_not_disturb_it() {
    let server = following(&[]);
    let (status, _) = run(&server, "status").await.unwrap();
    assert!(status.contains("2 revisions and 40 ms behind"), "{status}");
    run(&server, "cutover --dry-run").await.unwrap();
    run(&server, "cutover --freeze-only --yes").await.unwrap();
    assert_eq!(error(&server, "cutover --dry-run").await.exit_code(), 4);
    for _ in 0..2 {
        let (printed, _) = run(&server, "cutover --yes -o json").await.unwrap();
        assert!(printed.contains(r#""phase": "Finished""#), "{printed}");
    }
    assert_eq!(steps(&server), [Check, Freeze, Finish]);
    let token = |index: usize| request(&server.patches()[index].body).token;
    assert_eq!(token(1), token(2));
}

#[tokio::test(start_paused = true)]
async fn source_is_left_running_only_on_request_and_that_continues_a_freeze() {
    let server = following(&[]);
    for flag in ["--freeze-only", "--leave-etcd-running"] {
        let line = format!("cutover --yes {flag}");
        run(&server, &line).await.unwrap();
    }
    assert_eq!(steps(&server), [Freeze, FinishRunning]);
    let token = |index: usize| request(&server.patches()[index].body).token;
    assert_eq!(token(0), token(1));
}

#[tokio::test(start_paused = true)]
async fn failed_step_is_aborted_and_keeps_its_cause() {
    let server = following(&[(Finish, "Refused", "Thawing")]);
    let error = error(&server, "cutover --yes").await;
    assert_eq!(error.to_string(), "refused: finish is Refused");
    assert!(error.hint().unwrap().contains("left no alarm"));
    assert_eq!(steps(&server), [Finish, Cancel]);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_abort_prints_the_command_that_thaws_the_source() {
    let server = following(&[
        (Finish, "Accepted", "Frozen"),
        (Cancel, "Accepted", "Frozen"),
        (Abort, "Accepted", "Frozen"),
    ]);
    for line in ["cutover --yes --timeout 1s", "cutover --abort"] {
        let error = error(&server, line).await;
        let command = "etcdctl --endpoints='http://etcd:2379' alarm disarm";
        assert!(error.hint().unwrap().ends_with(command));
        assert_eq!(error.exit_code(), 5);
    }
}

#[tokio::test(start_paused = true)]
async fn abort_that_comes_too_late_never_suggests_a_thaw() {
    let server = following(&[
        (Finish, "Accepted", "Frozen"),
        (Cancel, "Refused", "Finished"),
        (Abort, "Refused", "Finished"),
    ]);
    let (printed, _) = run(&server, "cutover --yes --timeout 1s").await.unwrap();
    assert!(printed.contains("The cluster accepts writes"), "{printed}");
    assert_eq!(error(&server, "cutover --abort").await.hint(), None);
}

#[tokio::test(start_paused = true)]
async fn interrupt_with_a_stopped_source_leaves_a_cutover_that_can_finish() {
    let server = following(&[(Cancel, "Accepted", "Frozen")]);
    let hint = interact(&server, &[true])
        .await
        .unwrap_err()
        .hint()
        .unwrap();
    assert!(hint.contains("run the cutover again"), "{hint}");
    run(&server, "cutover --yes").await.unwrap();
    assert_eq!(steps(&server), [Check, Freeze, Cancel, Finish]);
    let token = |index: usize| request(&server.patches()[index].body).token;
    assert_eq!(token(1), token(3));
}

#[tokio::test(start_paused = true)]
async fn abort_without_the_source_prints_the_command_that_forces_the_cutover() {
    let server = following(&[(Abort, "Accepted", "Thawing")]);
    let hint = error(&server, "cutover --abort").await.hint().unwrap();
    let command = hint.split('`').nth(1).unwrap();
    let line = command.strip_prefix("kubectl standby ").unwrap();
    let wrong = error(&server, &format!("{line}2 --yes")).await;
    assert!(
        wrong.to_string().contains("--cluster must match"),
        "{wrong}"
    );
    let (printed, _) = run(&server, &format!("{line} --yes")).await.unwrap();
    assert!(printed.contains("force is Done"), "{printed}");
    assert_eq!(steps(&server), [Abort, Force]);
}

#[tokio::test(start_paused = true)]
async fn forced_cutover_names_the_loss_and_needs_a_yes() {
    let args = Cutover {
        accept_data_loss: true,
        confirm: Some("shop/db".into()),
        ..arguments()
    };
    for (answer, expected) in [(false, &[][..]), (true, &[Force])] {
        let server = following(&[]);
        let confirm = async |question: &str| {
            assert!(question.contains("has revision 7") && question.contains("at revision 9"));
            answer
        };
        let result = Box::pin(perform(&server.client(), &args, confirm, pending())).await;
        assert_eq!((result.is_ok(), &steps(&server)[..]), (answer, expected));
    }
}

#[tokio::test]
async fn cluster_that_follows_nothing_is_refused() {
    let server = Server::with(&[healthy()]);
    let error = error(&server, "cutover --yes").await.to_string();
    assert!(error.contains("spec.bootstrap.etcd.follow"), "{error}");
    assert_eq!(steps(&server), []);
}
