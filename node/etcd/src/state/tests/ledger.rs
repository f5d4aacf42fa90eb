//! Compares the tenants' counters with a recount, after random writes, compactions, grants, restarts and resyncs.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};

use rand::prelude::*;

use super::*;
use crate::auth::tests::{add_user, permit, revoke_role};
use crate::pb::authpb::permission::Type;
use crate::pb::commandpb::auth_change::Change;
use crate::pb::etcdserverpb::AuthUserGrantRoleRequest;
use crate::state::ledger::record_cost;
use crate::state::{Stored, records};

fn counters(state: &EtcdState) -> BTreeMap<String, Stored> {
    let view = state.view();
    let ledger = view.ledger().unwrap();
    ledger
        .tenants()
        .map(|(name, stored)| (name.to_owned(), stored))
        .collect()
}

/// Reads every record, without the index or the ledger.
fn scanned_bytes(machine: &Machine, user: &str) -> i64 {
    let user = &machine.state.auth.users[user];
    let pairs = machine.engine.range(
        Included(&[records::RECORD]),
        Excluded(&[records::RECORD + 1]),
    );
    let own = pairs.map(Result::unwrap).filter(|(key, record)| {
        let kv = records::decode_record(records::record_rev(key).unwrap(), record.clone()).unwrap();
        !records::is_tombstone(&kv)
            && user
                .writable_ranges()
                .any(|(start, end)| *start <= kv.key && end.is_none_or(|end| kv.key < *end))
    });
    own.map(|(_, record)| record_cost(record.len())).sum()
}

fn grant_role(name: &str) -> Change {
    Change::GrantRole(AuthUserGrantRoleRequest {
        user: name.to_owned(),
        role: name.to_owned(),
    })
}

fn random_command(machine: &Machine, random: &mut StdRng) -> Command {
    let [key, other] = [(); 2].map(|()| format!("{:02}", random.random_range(0..40)));
    let end = ["", "", &other, &other, "\0"][random.random_range(0..5)];
    let name = ["a", "b", "c"][random.random_range(0..3)];
    let lease = random.random_range(0..3);
    match random.random_range(0..30) {
        0 | 1 => delete(&key, end).into(),
        2 => command::compact(machine.revision() - random.random_range(0..9)),
        3 | 4 => command::grant_lease(lease, 10),
        5 => command::revoke_lease(lease),
        6 | 7 => command::auth(permit(name, Type::Readwrite, &key, end)),
        8 => command::auth(revoke_role(name)),
        9 | 10 => command::auth(grant_role(name)),
        _ => PutRequest {
            lease,
            ..put(&key, &"v".repeat(random.random_range(0..300)))
        }
        .into(),
    }
}

#[test]
fn the_counters_equal_a_recount() {
    for seed in 0..60 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut machine = Machine::new();
        machine.state.count_tenants().unwrap();
        for name in ["a", "b", "c", "everything"] {
            for change in [
                add_user(name),
                Change::AddRole(name.to_owned()),
                grant_role(name),
            ] {
                machine.run(command::auth(change));
            }
        }
        if seed % 2 == 0 {
            machine.run(command::auth(permit("everything", Type::Write, "\0", "\0")));
        }
        for step in 1..=200 {
            match random.random_range(0..60) {
                0 => {
                    machine.reopen();
                    machine.state.count_tenants().unwrap();
                }
                1 => machine = resync(&machine),
                2..20 => drop(machine.state.clean_up().unwrap()),
                _ => {
                    let entries = [0, 1, 2]
                        .map(|ahead| machine.entry(ahead, random_command(&machine, &mut random)));
                    machine.state.apply(&entries).unwrap();
                }
            }
            if step % 25 == 0 {
                check(&mut machine, seed);
            }
        }
    }
}

#[test]
fn each_tenant_is_charged_for_each_region_that_it_may_write() {
    let mut store = crate::auth::AuthStore::default();
    let mut apply = |changes: Vec<Change>| {
        crate::auth::tests::change(&mut store, changes);
        crate::state::ledger_bytes(&store) / crate::limits::LEDGER_WRITER_BYTES
    };
    for name in ["a", "b"] {
        apply(vec![
            add_user(name),
            Change::AddRole(name.to_owned()),
            grant_role(name),
        ]);
    }
    let keys = (0..10).map(|key| permit("a", Type::Write, &key.to_string(), ""));
    assert_eq!(apply(keys.collect()), 10);
    let (user, role) = ("b".to_owned(), "a".to_owned());
    assert_eq!(
        apply(vec![Change::GrantRole(AuthUserGrantRoleRequest {
            user,
            role
        })]),
        20
    );
    // One range covers those keys, the gaps between them, and both ends.
    assert_eq!(apply(vec![permit("b", Type::Write, "\0", "\0")]), 10 + 21);
}

fn resync(source: &Machine) -> Machine {
    let (position, chunks) = restore::chunks(source);
    let mut copy = Machine::new();
    copy.state.count_tenants().unwrap();
    copy.state.begin_restore().unwrap();
    for chunk in chunks {
        copy.state.restore_chunk(chunk).unwrap();
    }
    copy.state.finish_restore(position).unwrap();
    copy
}

fn check(machine: &mut Machine, seed: u64) {
    while machine.state.clean_up().unwrap() {}
    let mut recounted = Machine::on(Arc::clone(&machine.engine));
    recounted.state.count_tenants().unwrap();
    let counted = counters(&machine.state);
    assert_eq!(counted, counters(&recounted.state), "seed {seed}");
    assert_eq!(counted.len(), 4);
    for (user, stored) in counted {
        assert_eq!(
            stored.disk_bytes,
            scanned_bytes(machine, &user),
            "seed {seed}, user {user}"
        );
    }
}
