//! When a scratch copy that has expired is deleted.

use standby_api::StandbyClusterStatus;
use standby_core::View;
use standby_operator_core::model::{Observation, Recorded, Stream};
use standby_operator_core::reconciler::scratch::{Verdict, verdict};

use crate::support::{ObservationExt, cluster_id, id, observed};

/// A running copy whose node reports `written`.
fn copy(written: Option<bool>) -> Observation {
    let mut observation = observed(Some(View::first(cluster_id(), id(1))));
    observation.nodes.retain(|name, _| name == "db-1");
    observation.report_of(1).storage.written_since_restore = written;
    observation
}

/// A copy without a report, as an operator finds it that has started while the node is down.
fn unreported(recorded: Recorded) -> Observation {
    let mut observation = copy(None);
    observation.recorded = recorded;
    let node = observation.node_of(1);
    (node.stream, node.report) = (Stream::None, None);
    observation
}

#[track_caller]
fn assert_kept(verdict: Verdict, why: &str) {
    let Verdict::Keep(event) = verdict else {
        panic!("{verdict:?}");
    };
    assert!(event.message.contains(why), "{}", event.message);
}

#[test]
fn a_running_copy_is_deleted_only_if_its_node_rules_out_a_write() {
    assert_eq!(verdict(&copy(Some(false)), None), Verdict::Delete);
    assert_kept(verdict(&copy(Some(true)), None), "it has taken writes");
    assert_kept(verdict(&copy(None), None), "cannot tell");
}

#[test]
fn an_old_report_proves_a_write_but_not_its_absence() {
    for (written, why) in [(true, "it has taken writes"), (false, "does not report")] {
        let mut observation = copy(Some(written));
        observation.lose(1);
        assert_kept(verdict(&observation, None), why);
    }
}

#[test]
fn a_new_operator_waits_for_the_view_and_the_first_report() {
    assert_eq!(verdict(&unreported(Recorded::Unknown), None), Verdict::Wait);
    let mut observation = unreported(copy(None).recorded);
    assert_kept(verdict(&observation, None), "does not report");
    observation.node_of(1).stream = Stream::Alive;
    assert_eq!(verdict(&observation, None), Verdict::Wait);
}

#[test]
fn a_copy_without_a_view_is_deleted_only_if_it_never_started() {
    let observation = unreported(Recorded::Absent);
    let mut status = StandbyClusterStatus::default();
    assert_eq!(verdict(&observation, Some(&status)), Verdict::Delete);
    status.committed = Some(Box::default());
    assert_kept(verdict(&observation, Some(&status)), "may have taken");

    let mut observation = copy(Some(false));
    observation.recorded = Recorded::Absent;
    observation.lose(1);
    assert_kept(verdict(&observation, None), "may have taken");
}
