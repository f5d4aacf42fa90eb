//! `spec.bootstrap.etcd`: its pods, the mirror's status, and the cutover request.

use serde_json::{Value, json};
use standby_api::OrderOutcome::{self, Accepted, Done, Refused, Void};
use standby_api::migration::{ANNOTATION_CUTOVER, MirrorPhase, MirrorStatus};
use standby_api::reasons::EventReason;
use standby_operator_core::backup::TaskAction;
use standby_operator_core::model::{Exit, MirrorAnswer, MirrorGoal, MirrorReport};
use standby_operator_core::resources::backup::Task;
use standby_operator_core::resources::network_policy::network_policy;
use standby_operator_core::status::differs;

use super::World;
use super::restore::{new_cluster_with, succeed};
use crate::support::{ObservationExt, healthy_view};

fn spec(follow: bool) -> Value {
    let endpoints = ["https://a:2379/", "https://[fd00::1]:2379"];
    let etcd =
        json!({"endpoints": endpoints, "credentialsSecret": {"name": "old"}, "follow": follow});
    json!({"bootstrap": {"etcd": etcd}})
}

impl World {
    fn following() -> Self {
        let mut world = Self::new(spec(true), Some(healthy_view()));
        world.set_mirroring(true);
        world.assert_condition("Restored", "False MirrorUnavailable");
        world.reach(MirrorPhase::Following);
        world
    }

    fn set_mirroring(&mut self, mirroring: bool) {
        for serial in 1..=3 {
            let report = self.observation.report_of(serial);
            report.storage.mirroring = mirroring;
        }
        self.pass();
    }

    fn mirror(&mut self) -> &mut MirrorReport {
        self.facts.mirror.get_or_insert_default()
    }

    fn mirror_status(&self) -> &MirrorStatus {
        self.status.mirror.as_ref().expect("a mirror")
    }

    fn reach(&mut self, phase: MirrorPhase) {
        self.mirror().at = self.moment.now;
        let status = &mut self.mirror().status;
        (status.phase, status.lag_ms) = (phase, Some(5));
        status.thaw_command = phase.is_cutting_over().then(|| "disarm".into());
        self.pass();
    }

    fn request(&mut self, value: &str) {
        self.annotate(ANNOTATION_CUTOVER, value);
        self.pass_after(1);
    }

    fn answer(&mut self, phase: MirrorPhase, failure: Option<&str>) {
        let config = self.plan.mirror.clone().expect("a configuration");
        self.mirror().answer = Some(MirrorAnswer {
            goal: config.goal,
            token: config.token,
            failure: failure.map(Into::into),
            message: "answer".into(),
        });
        self.reach(phase);
    }

    #[track_caller]
    fn assert_cutover(&self, outcome: OrderOutcome, goal: MirrorGoal) {
        let config = self.plan.mirror.as_ref().expect("a configuration");
        assert_eq!(
            (self.status.orders[0].outcome, config.goal),
            (outcome, goal)
        );
    }

    fn created_arguments(&self) -> String {
        let [TaskAction::Create(_, objects)] = &self.plan.actions[..] else {
            panic!("no pod is created: {:?}", self.plan.actions);
        };
        json!(objects.pod)["spec"]["containers"][0]["args"].to_string()
    }
}

#[test]
fn first_copy_completes_the_restore_only_without_follow() {
    for (follow, revisions, restored) in [(false, "jump", "True"), (true, "keep", "False")] {
        let mut world = new_cluster_with(spec(follow));
        world.pass();
        let arguments = world.created_arguments();
        for flag in [
            "--etcd-endpoints=https://a:2379,https://[fd00::1]:2379",
            "--etcd-credentials-dir=/etc/standby/etcd-credentials",
            "--quota-backend-bytes=half-disk",
            &format!("--revisions={revisions}"),
        ] {
            assert!(arguments.contains(flag), "{arguments}");
        }
        assert_eq!(arguments.contains("--follow"), follow);
        let cluster = world.reconciler.spec().cluster().unwrap();
        let policy = json!(network_policy(cluster)).to_string();
        assert_eq!(policy.contains(r#"component":"backup""#), follow);

        world.pod(Task::Restore).exit = Some(Exit::parse(137, "OOMKilled", ""));
        world.pass();
        world.assert_condition("Restored", "False SourceExceedsMemory");
        succeed(&mut world);
        world.assert_condition("Restored", restored);
    }
}

#[test]
fn copy_may_be_incomplete_only_if_the_spec_allows_it() {
    for (field, flag) in [
        ("allowMissingWrites", "--allow-missing-writes"),
        ("allowMissingKeys", "--allow-missing-keys"),
    ] {
        for is_allowed in [false, true] {
            let mut spec = spec(false);
            spec["bootstrap"]["etcd"][field] = json!(is_allowed);
            let mut world = new_cluster_with(spec);
            world.pass();
            assert_eq!(world.created_arguments().contains(flag), is_allowed);
        }
    }
    let mut world = new_cluster_with(spec(false));
    world.pass();
    let outcome = r#"{"reason": "CopyIncomplete", "message": "it lacks writes"}"#;
    world.pod(Task::Restore).exit = Some(Exit::parse(1, "Error", outcome));
    world.pass();
    world.assert_condition("Restored", "False CopyIncomplete");
    world.assert_condition("Stalled", "True RestoreFailed");
}

#[test]
fn finish_waits_for_the_source_to_stop_unless_the_request_says_otherwise() {
    let leaves_running = |world: &World| world.plan.mirror.as_ref().unwrap().leave_source_running;
    let mut world = World::following();
    world.request("freeze:a@c0ffee");
    world.answer(MirrorPhase::Frozen, None);
    world.mirror().failure = Some(("SourceRunning".into(), "it still answers".into()));
    world.request("finish:a@c0ffee");
    assert!(!leaves_running(&world));
    assert!(world.status.orders[0].reason.contains("it still answers"));
    world.assert_condition("Stalled", "False");
    world.request("finish-running:a@c0ffee");
    world.assert_cutover(Accepted, MirrorGoal::Finish);
    assert!(leaves_running(&world));
}

#[test]
fn cluster_is_ready_only_after_its_cutover() {
    let mut world = World::following();
    for kind in ["Ready", "Available", "Restored"] {
        world.assert_condition(kind, "False Mirroring");
    }
    let before = world.status.clone();
    world.mirror().status.revision = Some(9);
    world.pass_after(1);
    assert!(before != world.status && !differs(&before, &world.status));

    world.request("check:a@c0ffee");
    world.assert_cutover(Accepted, MirrorGoal::Check);
    world.answer(MirrorPhase::Following, None);
    world.assert_cutover(Done, MirrorGoal::Follow);
    world.request("freeze:b@c0ffee");
    world.answer(MirrorPhase::Frozen, None);
    assert_eq!(world.events(), [EventReason::SourceFrozen]);
    world.request("finish:b@c0ffee");
    world.assert_cutover(Accepted, MirrorGoal::Finish);
    world.assert_condition("Ready", "False");

    world.set_mirroring(false);
    world.mirror().status.pause_ms = Some(300);
    world.answer(MirrorPhase::Finished, None);
    assert!(world.has_pod(Task::Mirror), "the result is not stored yet");
    world.facts.mirror = None;
    world.change_leader();
    world.pass();
    assert!(!world.has_pod(Task::Mirror));
    assert_eq!(world.mirror_status().pause_ms, Some(300));
    world.assert_condition("Ready", "True");
    world.assert_condition("Restored", "True Restored");
    world.request("abort:c@c0ffee");
    world.assert_cutover(Refused, MirrorGoal::Follow);
}

#[test]
fn freeze_outlasts_the_mirror_and_the_leader_and_is_not_repeated_once_lost() {
    let mut world = World::following();
    world.request("freeze:a@c0ffee");
    world.answer(MirrorPhase::Frozen, None);
    world.facts.mirror = None;
    world.change_leader();
    world.reach(MirrorPhase::Starting);
    world.assert_cutover(Done, MirrorGoal::Freeze);
    assert_eq!(
        world.mirror_status().thaw_command.as_deref(),
        Some("disarm")
    );

    world.answer(MirrorPhase::Following, Some("CutoverAborted"));
    assert_eq!(world.events(), [EventReason::SourceThawed]);
    world.facts.mirror = None;
    world.change_leader();
    world.reach(MirrorPhase::Following);
    world.assert_cutover(Refused, MirrorGoal::Follow);
}

#[test]
fn primary_decides_whether_the_cutover_has_finished_if_the_mirror_is_gone() {
    let mut world = World::following();
    world.request("finish:a@c0ffee");
    world.facts.mirror = None;
    world.observation.report_of(1).serving = false;
    world.set_mirroring(false);
    world.assert_cutover(Accepted, MirrorGoal::Finish);
    world.observation.report_of(1).serving = true;
    world.pass();
    world.pass();
    world.assert_cutover(Done, MirrorGoal::Finish);
    assert!(!world.has_pod(Task::Mirror));
    // A forced promotion of a node that lacks the end.
    world.set_mirroring(true);
    assert!(world.created_arguments().starts_with(r#"["mirror""#));
    world.assert_condition("Ready", "False Mirroring");
}

#[test]
fn force_and_cancel_become_the_goal_even_before_the_mirror_reports() {
    let mut world = World::following();
    world.facts.mirror = None;
    world.request("cancel:c@c0ffee");
    world.assert_cutover(Accepted, MirrorGoal::Cancel);
    world.reach(MirrorPhase::Frozen);
    world.assert_cutover(Accepted, MirrorGoal::Cancel);
    world.request("force:d@c0ffee");
    world.assert_cutover(Accepted, MirrorGoal::Force);
    world.set_mirroring(false);
    world.answer(MirrorPhase::Finished, None);
    world.pass();
    let row = &world.status.orders[0];
    assert_eq!((row.outcome, row.reason.as_str()), (Done, "answer"));
    world.assert_condition("Ready", "True");
}

#[test]
fn copied_malformed_or_untimely_request_freezes_nothing() {
    let mut world = World::following();
    world.request("finish:a@other");
    world.assert_cutover(Void, MirrorGoal::Follow);
    world.request("finish");
    world.assert_cutover(Refused, MirrorGoal::Follow);
    world.annotate("standby.dev/paused", "true");
    world.pass();
    world.request("finish:a@c0ffee");
    world.annotate("standby.dev/paused", "");
    world.pass();
    world.assert_cutover(Refused, MirrorGoal::Follow);
}

#[test]
fn failure_is_named_at_once_and_stalls_unless_it_may_pass() {
    for (reason, stalled) in [
        ("SourceUnreachable", "False"),
        ("SourceAccessDenied", "True"),
        ("SourceCompacted", "True"),
        ("SourceExceedsVolume", "True"),
        ("HashMismatch", "True"),
    ] {
        let mut world = World::following();
        world.mirror().failure = Some((reason.into(), "cause".into()));
        world.pass();
        world.assert_condition("Restored", &format!("False {reason}: cause"));
        world.assert_condition("Ready", "False");
        world.assert_condition("Stalled", stalled);
        world.pass_after(30);
        assert_eq!(world.mirror_status().lag_ms, None, "the report is old");
        world.reach(MirrorPhase::Following);
        world.assert_condition("Stalled", &format!("True RestoreFailed: {reason}"));
        world.mirror().failure = None;
        world.pass();
        world.assert_condition("Stalled", "False");
    }
}
