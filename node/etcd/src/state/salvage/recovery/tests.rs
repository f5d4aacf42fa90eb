use std::ops::Bound::{Excluded, Included, Unbounded};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use standby_core::Epoch;
use standby_interface::StateMachine as _;

use super::*;
use crate::pb::commandpb::Compact;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::{AlarmRequest, AlarmType, PutRequest, TxnRequest};
use crate::state::records::{ALARM, record_rev};
use crate::state::tests::{Machine, bytes, compare, delete, op, put};

/// A state, and the entries that produced it.
struct Logged {
    machine: Machine,
    log: Vec<Entry>,
    checkpoints: BTreeMap<Index, i64>,
    memory_limit: Option<u64>,
}

impl Logged {
    fn of(commands: impl IntoIterator<Item = Command>) -> Self {
        let mut machine = Machine::new();
        let mut log = Vec::new();
        let mut checkpoints = BTreeMap::new();
        for command in commands {
            log.push(machine.entry(0, command.clone()));
            machine.run(command);
            if log.len() % 14 == 0 {
                checkpoints.insert(machine.state.applied().index, machine.revision());
            }
        }
        while machine.state.clean_up().unwrap() {}
        Self {
            machine,
            log,
            checkpoints,
            memory_limit: None,
        }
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
            log: &|_, visit| {
                self.log.iter().cloned().for_each(visit);
                Ok(())
            },
            base: match self.log[0].position.index {
                Index(1) => Position::START,
                Index(first) => Position::new(Epoch(1), Index(first - 1)),
            },
            is_restricted: self
                .machine
                .engine
                .range(Included(&[ALARM]), Excluded(&[ALARM + 1]))
                .count()
                > 0,
            checkpoints: self.checkpoints.clone(),
            applied: self.machine.state.applied(),
            head: self.machine.state.head,
            budget: Budget::within(self.memory_limit),
        };
        sources.recover(std::slice::from_ref(gap)).unwrap()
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

fn leased(key: &str, value: &str, lease: i64) -> Command {
    Command::Put(PutRequest {
        lease,
        ..put(key, value)
    })
}

#[test]
fn refused_put_in_a_gap_is_never_taken_for_the_lost_one() {
    let nexts: [Command; 3] = [
        delete("a", "").into(),
        put("a", "1").into(),
        put("b", "3").into(),
    ];
    for next in nexts {
        for (lease, refused_at) in [(0, 2), (0, 3), (8, 2), (8, 3)] {
            let mut commands = vec![
                command::grant_lease(8, 10),
                put("a", "1").into(),
                leased("lost", "2", lease),
                next.clone(),
                put("later", "4").into(),
            ];
            commands.insert(refused_at, leased("refused", "x", 7));
            let logged = Logged::of(commands);
            let recovered = logged.recover(&revisions(3, 3));
            if lease == 0 {
                let mut lost = logged.records();
                lost.retain(|rev, _| rev.main == 3);
                assert!(recovered.is_exact);
                assert_eq!(recovered.records, lost);
            } else {
                // Either put may have been the refused one.
                assert!(!recovered.is_exact && recovered.records.is_empty());
                assert!(recovered.doubtful.contains(&quoted(b"lost")));
            }
        }
    }
}

#[test]
fn refused_put_is_not_confirmed_by_the_compare_that_it_would_have_failed() {
    let logged = Logged::of([
        put("a", "1").into(),
        leased("lock", "refused", 7),
        update("lock", 0, "acknowledged", None),
        put("b", "2").into(),
    ]);
    let recovered = logged.recover(&revisions(3, 3));
    assert!(!recovered.is_exact && recovered.records.is_empty());
    assert_eq!(recovered.doubtful, [quoted(b"lock")].into());
}

#[test]
fn failed_repetition_of_released_writes_is_not_taken_for_them() {
    let set_up = |secret| {
        let pairs = [
            ("a", "1"),
            ("b", "2"),
            ("c", "3"),
            ("secret", secret),
            ("d", "4"),
        ];
        pairs.map(|(key, value)| update(key, 0, value, None))
    };
    let first = set_up("acknowledged").into_iter();
    let mut logged = Logged::of(first.chain(set_up("refused")));
    logged.log.drain(..5);
    let recovered = logged.recover(&revisions(5, 5));
    assert!(!recovered.is_exact && recovered.records.is_empty());
}

fn random_command(rng: &mut StdRng, step: i64) -> Command {
    let key = format!("k{}", rng.random_range(0..5));
    let value = format!("v{}", if rng.random_bool(0.3) { 0 } else { step });
    let lease = rng.random_range(1..3);
    let alarm = |action: AlarmAction| {
        Command::Alarm(AlarmRequest {
            action: action.into(),
            member_id: 1,
            alarm: AlarmType::Nospace.into(),
        })
    };
    match rng.random_range(0..200) {
        0 => alarm(AlarmAction::Activate),
        1 => alarm(AlarmAction::Deactivate),
        2..5 => command::compact(rng.random_range(0..=step / 2)),
        5..15 => command::grant_lease(lease, 10),
        15..22 => command::revoke_lease(lease),
        22..25 => command::expire_lease(lease, 0, Epoch(1)),
        25..55 => leased(&key, &value, lease),
        55..75 => delete(&key, "").into(),
        75..80 => delete(&key, "k4").into(),
        80..115 => update(&key, rng.random_range(0..3), &value, None),
        115..125 => update(
            &key,
            1,
            &value,
            Some(Request::RequestPut(put("other", &value))),
        ),
        125..130 => Command::Put(PutRequest {
            ignore_value: true,
            ..put(&key, "")
        }),
        _ => put(&key, &value).into(),
    }
}

#[test]
fn generated_gaps_get_only_records_that_were_written() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, seeds) = (setting("SALVAGE_FROM", 0), setting("SALVAGE_SEEDS", 100));
    let (mut exact, mut partial) = (0, 0);
    for seed in first..first + seeds {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut commands: Vec<_> = (0..40).map(|step| random_command(&mut rng, step)).collect();
        // A client repeats its last requests.
        commands.extend_from_within(rng.random_range(20..=40)..);
        let uncompacted = commands
            .iter()
            .filter(|command| !matches!(command, Command::Compact(_)));
        let written = Logged::of(uncompacted.cloned()).records();
        let mut logged = Logged::of(commands);
        logged.log.drain(..rng.random_range(0..4) * 13);
        logged.memory_limit = rng
            .random_bool(0.3)
            .then(|| rng.random_range(1_000..200_000));
        let stored = Vec::from_iter(logged.records());
        for lost in stored.chunks(rng.random_range(1..5)) {
            let recovered = logged.recover(&(lost[0].0..=lost[lost.len() - 1].0));
            for (rev, kv) in &recovered.records {
                let original = written.get(rev).map(|kv| (&kv.key, &kv.value, kv.lease));
                assert_eq!(
                    Some((&kv.key, &kv.value, kv.lease)),
                    original,
                    "seed {seed}"
                );
            }
            if recovered.is_exact {
                assert_eq!(Vec::from_iter(recovered.records), lost, "seed {seed}");
                exact += 1;
            } else if !recovered.records.is_empty() {
                partial += 1;
            }
        }
    }
    assert!(exact > seeds && partial > 0, "{exact} and {partial}");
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

#[test]
fn replay_holds_only_the_keys_that_its_writes_touch() {
    let recover = |lost: Command| {
        let keys = (0..500).map(|number| put(&format!("k{number:03}"), "v").into());
        let mut logged = Logged::of(keys.chain([put("a", "1").into(), lost, put("b", "2").into()]));
        // This is enough for about a fifth of the keys.
        logged.memory_limit = Some(150_000);
        logged.recover(&revisions(503, 503))
    };
    let few = recover(delete("k100", "k110").into());
    assert!(few.is_exact && few.records.len() == 10);
    let all = recover(delete("k", "l").into());
    assert!(!all.is_exact && all.records.is_empty());
    assert_eq!(
        all.doubtful,
        [r#"the keys from "k" to "l""#.to_owned()].into()
    );
}

#[test]
fn values_that_do_not_fit_are_named() {
    let large = |key: &str| put(key, &key.repeat(10_000)).into();
    let mut logged = Logged::of(["a", "b", "c", "d"].map(large));
    assert!(logged.recover(&revisions(3, 4)).is_exact);
    logged.memory_limit = Some(90_000);
    let recovered = logged.recover(&revisions(3, 4));
    assert!(!recovered.is_exact && recovered.records.len() == 1);
    assert_eq!(recovered.doubtful, [quoted(b"c")].into());
}
