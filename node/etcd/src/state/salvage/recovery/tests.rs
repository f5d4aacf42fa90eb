use std::ops::Bound::Unbounded;

use standby_interface::StateMachine as _;

use super::*;
use crate::command::Command;
use crate::pb::commandpb::Compact;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::{PutRequest, TxnRequest};
use crate::state::records::record_rev;
use crate::state::tests::{Machine, bytes, compare, delete, op, put};

/// A state, and the entries that produced it.
struct Logged {
    machine: Machine,
    log: Vec<Entry>,
}

impl Logged {
    fn of(commands: impl IntoIterator<Item = Command>) -> Self {
        let mut machine = Machine::new();
        let mut log = Vec::new();
        for command in commands {
            log.push(machine.entry(0, command.clone()));
            machine.run(command);
        }
        while machine.state.clean_up().unwrap() {}
        Self { machine, log }
    }

    fn records(&self) -> Records {
        let pairs = self
            .machine
            .engine
            .range(Unbounded, Unbounded)
            .map(Result::unwrap);
        let decode = |(key, value): (Bytes, Bytes)| {
            Some((record_rev(&key)?, KeyValue::decode(value).unwrap()))
        };
        pairs.filter_map(decode).collect()
    }

    fn recover(&self, gap: &RangeInclusive<Rev>) -> Recovered {
        let mut left = self.records();
        left.retain(|rev, _| !gap.contains(rev));
        let sources = Sources {
            records: &|visit| {
                left.iter()
                    .try_for_each(|(rev, kv)| visit(*rev, kv.encode_to_vec().into()))
            },
            log: &|visit| {
                self.log.iter().cloned().for_each(visit);
                Ok(())
            },
            applied: self.machine.state.applied(),
            head: self.machine.state.head,
        };
        sources.recover(gap).unwrap()
    }
}

fn revisions(from: i64, through: i64) -> RangeInclusive<Rev> {
    Rev { main: from, sub: 0 }..=Rev {
        main: through,
        sub: u32::MAX,
    }
}

/// Puts `key` if its version is `version`, and otherwise runs `otherwise`.
fn update(key: &str, version: i64, value: &str, otherwise: Option<Request>) -> Command {
    let version = TargetUnion::Version(version);
    Command::Txn(TxnRequest {
        compare: vec![compare(
            key,
            CompareTarget::Version,
            CompareResult::Equal,
            version,
        )],
        success: vec![op(Request::RequestPut(put(key, value)))],
        failure: otherwise.into_iter().map(op).collect(),
    })
}

#[test]
fn every_gap_in_a_mixed_history_is_recovered_exactly() {
    let mixed = (0..60_i64).map(|step| {
        let (key, value) = (format!("k{}", step % 4), format!("v{step}"));
        match step % 7 {
            1 => update(&key, step % 3, &value, None),
            2 => update(
                &key,
                1,
                &value,
                Some(Request::RequestPut(put("other", &value))),
            ),
            4 => delete("k1", "k3").into(),
            5 => delete(&key, "").into(),
            _ => put(&key, &value).into(),
        }
    });
    let logged = Logged::of(mixed);
    let all = Vec::from_iter(logged.records());
    for lost in [1, 5].into_iter().flat_map(|count| all[1..].windows(count)) {
        let recovered = logged.recover(&(lost[0].0..=lost[lost.len() - 1].0));
        assert!(recovered.is_exact, "{lost:?}");
        assert_eq!(Vec::from_iter(recovered.records), lost);
    }
}

#[test]
fn repeated_values_are_aligned_by_the_position_of_the_state() {
    let filler = || std::iter::repeat_n(put("filler", "same"), 30);
    let puts = filler().chain([put("key", "new")]).chain(filler());
    let mut logged = Logged::of(puts.map(Command::from));
    logged.log.drain(..10);
    let recovered = logged.recover(&revisions(32, 32));
    assert!(recovered.is_exact);
    assert_eq!(recovered.records[&Rev { main: 32, sub: 0 }].value, "new");

    let before_the_log = logged.recover(&revisions(5, 5));
    assert!(!before_the_log.is_exact && before_the_log.records.is_empty());
}

#[test]
fn refused_put_in_a_gap_is_never_taken_for_the_lost_one() {
    let refused = PutRequest {
        lease: 7,
        ..put("refused", "x")
    };
    let puts = [put("a", "1"), put("lost", "2"), refused, put("b", "3")];
    let recovered = Logged::of(puts.map(Command::from)).recover(&revisions(3, 3));
    assert!(!recovered.is_exact && recovered.records.is_empty());
    assert!(recovered.doubtful.contains(&bytes("lost")));
}

#[test]
fn compacted_gap_brings_back_live_keys_and_no_deleted_ones() {
    let logged = Logged::of([
        put("live", "old").into(),
        put("a", "1").into(),
        update("live", 1, "new", None),
        put("gone", "2").into(),
        put("b", "3").into(),
        delete("gone", "").into(),
        put("c", "4").into(),
        Command::Compact(Compact { revision: 8 }),
    ]);
    let recovered = logged.recover(&revisions(4, 5));
    assert!(!recovered.is_exact);
    let pairs = recovered.records.into_values().map(|kv| (kv.key, kv.value));
    assert_eq!(pairs.collect::<Vec<_>>(), [(bytes("live"), bytes("new"))]);
}
