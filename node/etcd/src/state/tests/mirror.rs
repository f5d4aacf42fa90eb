//! A state that follows another etcd.

use bytes::Bytes;
use standby_core::{Entry, Position};
use standby_interface::{Rebase, StateMachine as _};
use standby_store::engine::Batch;

use super::{Machine, bytes, put};
use crate::command::{self, Command};
use crate::error::EtcdError;
use crate::pb::mirrorpb::mirror::Step;
use crate::pb::mirrorpb::{Lease, Mirror, Mirroring, Revision, Stage, Transition};
use crate::pb::mvccpb::KeyValue;
use crate::state::Outcome;

const REBASE: Rebase = Rebase {
    position: Position::START,
    jump: None,
};

fn following() -> Machine {
    let mut machine = Machine::new();
    machine.state.follow_after_rebase(Mirroring::default());
    machine.state.rebase(REBASE).unwrap();
    machine
}

/// Each change is a key, its creation, its version and its lease.
fn revision(revision: i64, changes: &[(&str, i64, i64, i64)]) -> Step {
    let changes = changes
        .iter()
        .map(|&(key, create_revision, version, lease)| KeyValue {
            key: bytes(key),
            create_revision,
            version,
            lease,
            ..KeyValue::default()
        });
    Step::Revision(Revision {
        revision,
        changes: changes.collect(),
    })
}

fn to(stage: Stage, sequence: u64, (revision, keys): (i64, u64), leases: &[i64]) -> Step {
    let leases = leases.iter().map(|&id| Lease { id, ttl_s: 30 }).collect();
    Step::Transition(Transition {
        sequence,
        stage: stage.into(),
        revision,
        keys,
        leases,
        ..Transition::default()
    })
}

impl Machine {
    /// Returns whether the step was consistent, and whether it changed the stored state.
    fn mirror(&mut self, step: Step) -> (bool, bool) {
        let before = self.state.digest().unwrap();
        let outcome = self.run(Command::Mirror(Mirror { step: Some(step) }));
        self.reopen();
        (
            outcome == Outcome::Mirrored(Ok(())),
            self.state.digest().unwrap() != before,
        )
    }
}

const APPLIED: (bool, bool) = (true, true);
const IGNORED: (bool, bool) = (true, false);
const MISMATCH: (bool, bool) = (false, false);

#[test]
fn a_revision_applies_only_whole_and_on_its_predecessor() {
    let mut machine = following();
    for (step, expected) in [
        (revision(2, &[("a", 2, 1, 7)]), APPLIED),
        (revision(2, &[("b", 2, 1, 0)]), IGNORED),
        (revision(4, &[("b", 4, 1, 0)]), IGNORED),
        (revision(3, &[("b", 3, 1, 8), ("a", 2, 3, 0)]), MISMATCH),
        (revision(3, &[("b", 0, 0, 0)]), MISMATCH),
        (Step::Compact(3), IGNORED),
        (
            revision(3, &[("a", 2, 2, 8), ("a", 0, 0, 0), ("a", 3, 1, 9)]),
            APPLIED,
        ),
        (Step::Compact(3), APPLIED),
        (Step::Compact(2), IGNORED),
    ] {
        assert_eq!(machine.mirror(step.clone()), expected, "{step:?}");
    }
    assert!(matches!(machine.state.view().leases()[..], [(9, _)]));
}

#[test]
fn only_a_complete_cutover_that_was_not_aborted_finishes() {
    use Stage::{Finished, Following, Freezing, Frozen, Thawing};
    let mut machine = following();
    let whole = (2, 1);
    for (step, expected) in [
        (revision(2, &[("a", 2, 1, 7)]), APPLIED),
        (to(Finished, 1, whole, &[]), MISMATCH),
        (to(Freezing, 1, whole, &[]), APPLIED),
        (to(Frozen, 2, (3, 1), &[7]), MISMATCH),
        (to(Frozen, 2, (2, 2), &[7]), MISMATCH),
        (to(Frozen, 2, whole, &[8]), MISMATCH),
        (to(Frozen, 2, whole, &[7, 8]), APPLIED),
        (revision(3, &[("b", 3, 1, 0)]), IGNORED),
        (to(Thawing, 3, whole, &[]), APPLIED),
        (to(Following, 4, whole, &[]), APPLIED),
        (to(Freezing, 5, whole, &[]), APPLIED),
        (to(Frozen, 6, whole, &[7]), APPLIED),
        (to(Finished, 3, whole, &[]), IGNORED),
        (to(Finished, 7, whole, &[]), APPLIED),
    ] {
        for command in [
            put("a", "").into(),
            command::revoke_lease(7),
            command::compact(1),
        ] {
            assert_eq!(machine.run(command), Outcome::Refused(EtcdError::Mirroring));
        }
        assert_eq!(machine.mirror(step.clone()), expected, "{step:?}");
    }
    assert_eq!(machine.mirror(revision(3, &[("b", 3, 1, 0)])), IGNORED);
    assert_eq!(machine.revoke(8), Err(EtcdError::LeaseNotFound));
    machine.revoke(7).unwrap();
    assert_eq!(machine.get("a"), None);
}

#[test]
fn a_restored_backup_does_not_follow() {
    let mut machine = following();
    machine.state.rebase(REBASE).unwrap();
    machine.reopen();
    machine.put(put("a", "")).unwrap();
}

#[test]
fn a_forced_cutover_opens_any_stage_once_and_jumps() {
    let stages = [Stage::Freezing, Stage::Frozen, Stage::Thawing];
    for reached in 0..=stages.len() {
        let mut machine = following();
        machine.mirror(revision(2, &[("a", 2, 1, 7)]));
        for (stage, sequence) in stages[..reached].iter().zip(1..) {
            assert_eq!(machine.mirror(to(*stage, sequence, (2, 1), &[7])), APPLIED);
        }
        let payload = hex_lines(include_str!("../../../tests/fixtures/mirror-force-1.txt")).next();
        let position = machine.entry(0, command::sweep()).position;
        machine
            .state
            .apply(&[Entry::data(position, payload.unwrap())])
            .unwrap();
        machine.reopen();
        assert_eq!(machine.mirror(Step::Force(200)), IGNORED);
        machine.put(put("b", "")).unwrap();
        let view = machine.state.view();
        assert_eq!(
            (view.compacted_revision(), view.current_revision()),
            (100, 101)
        );
        assert!(machine.get("a").is_some() && view.grant(7).is_some());
    }
}

fn hex_lines(text: &str) -> impl Iterator<Item = Bytes> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| {
        line.split(' ')
            .map(|hex| u8::from_str_radix(hex, 16).unwrap())
            .collect()
    })
}

#[test]
fn the_first_format_stays_readable() {
    let mut lines = hex_lines(include_str!("../../../tests/fixtures/mirror-1.txt"));
    let mut machine = Machine::new();
    let mut batch = Batch::default();
    batch.put(bytes("mmirror"), lines.next().unwrap());
    machine.engine.write(batch).unwrap();
    machine.reopen();
    let view = machine.state.view();
    let record = view.mirroring().unwrap().unwrap();
    assert_eq!(
        (
            record.source_cluster_id,
            record.auth_digest,
            record.alarm_id
        ),
        (1, 2, 3)
    );
    let last = record.last.unwrap();
    assert_eq!(
        [last.request, last.failure_reason, last.failure_message],
        ["t", "r", "m"]
    );
    for payload in lines {
        let position = machine.entry(0, command::sweep()).position;
        machine
            .state
            .apply(&[Entry::data(position, payload)])
            .unwrap();
    }
    assert_eq!(machine.get("a").as_deref(), Some("v"));
    assert_eq!(
        (
            view.compacted_revision(),
            view.grant(7).unwrap().ttl_s,
            view.is_mirroring()
        ),
        (2, 30, false)
    );
}
