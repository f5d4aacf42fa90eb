//! Tests of what backups need from the state: its mark, its digest and rebasing it.

use standby_core::NewHistory;
use standby_interface::{Jump, Rebase};

use super::*;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmRequest, AlarmType};

fn with_history() -> Machine {
    let mut machine = Machine::new();
    for (key, value) in [("a", "1"), ("a", "2"), ("b", "1")] {
        machine.put(put(key, value)).unwrap();
    }
    machine.delete(delete("b", ""));
    machine
}

fn lose_data(machine: &mut Machine, epoch: u64) {
    let history = NewHistory {
        epoch: Epoch(epoch),
        beyond: 100,
    };
    let position = Position::new(Epoch(epoch), machine.state.applied().index.next());
    let mut entry = Entry::open(position);
    entry.payload = history.encode();
    machine.state.apply(&[entry]).unwrap();
}

#[test]
fn the_digest_ignores_the_sweep_and_covers_everything_else() {
    let mut machine = with_history();
    let mut digests = vec![machine.state.digest().unwrap()];
    let alarm = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 1,
        alarm: AlarmType::Nospace.into(),
    };
    for change in [
        put("a", "2").into(),
        command::grant_lease(1, 10),
        command::compact(5),
        Command::Alarm(alarm),
    ] {
        machine.run(change);
        let digest = machine.state.digest().unwrap();
        assert!(!digests.contains(&digest));
        digests.push(digest);
        machine.run(command::sweep());
        machine.reopen();
        assert_eq!(machine.state.digest().unwrap(), digest);
    }
    let [one, other] = ["1", "2"].map(|value| {
        let mut machine = Machine::new();
        machine.put(put("a", value)).unwrap();
        machine.state.digest().unwrap()
    });
    assert_ne!(one, other);
}

#[test]
fn a_rebase_without_a_jump_keeps_the_history() {
    let mut machine = with_history();
    let digest = machine.state.digest().unwrap();
    let position = Position::new(Epoch(0), Index(9));
    let jump = None;
    machine.state.rebase(Rebase { position, jump }).unwrap();
    machine.reopen();
    assert_eq!(
        (machine.state.applied(), machine.state.mark()),
        (position, 5)
    );
    assert_eq!(machine.state.digest().unwrap(), digest);
}

#[test]
fn a_rebase_jumps_past_the_source_and_forgets_its_data_losses() {
    let mut machine = with_history();
    lose_data(&mut machine, 7);
    assert_eq!(machine.revision(), 106);
    let position = Position::new(Epoch(0), machine.state.applied().index);
    let jump = Some(Jump {
        highest_mark: 500,
        entries: 1_000,
    });
    machine.state.rebase(Rebase { position, jump }).unwrap();
    machine.reopen();
    assert_eq!(machine.revision(), 1_501);
    assert_eq!(machine.state.view().compacted_revision(), 1_501);
    assert_eq!(machine.get("a").as_deref(), Some("2"));
    lose_data(&mut machine, 2);
    assert_eq!(machine.revision(), 1_602);
}

fn restored_offline(source: &Machine) -> Machine {
    let mut snapshot = source.state.snapshot().unwrap();
    let mut machine = Machine::new();
    machine.state.begin_restore().unwrap();
    while let Some(chunk) = snapshot.next_chunk().unwrap() {
        machine.state.restore_chunk(chunk).unwrap();
    }
    let position = snapshot.position();
    machine.state.finish_offline_restore(position).unwrap();
    machine
}

#[test]
fn an_offline_restore_builds_the_index_when_it_is_needed() {
    let mut source = with_history();
    let [mut rebased, mut digested, mut continued] = [(); 3].map(|()| restored_offline(&source));
    assert_eq!(rebased.state.mark(), 5);
    let position = Position::new(Epoch(0), Index(9));
    let jump = None;
    rebased.state.rebase(Rebase { position, jump }).unwrap();
    assert!(rebased.range(&range("a", "")).is_err());
    rebased.reopen();
    assert_eq!(rebased.get("a").as_deref(), Some("2"));

    let digest = source.state.digest().unwrap();
    assert_eq!(digested.state.digest().unwrap(), digest);

    for machine in [&mut source, &mut continued] {
        machine.put(put("a", "3")).unwrap();
    }
    let digest = source.state.digest().unwrap();
    assert_eq!(continued.state.digest().unwrap(), digest);
}
