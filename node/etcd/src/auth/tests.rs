//! Tests of auth in the state machine, and helpers for the other auth tests.

use std::ops::Bound;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use standby_core::Entry;
use standby_interface::StateMachine;
use standby_store::engine::Batch;

use super::{AuthStore, KEY_PREFIX, ROOT};
use crate::command::{self, Caller, Command};
use crate::error::AuthError;
use crate::limits::AUTH_NAME_BYTES_MAX;
use crate::pb::authpb::{Permission, permission::Type};
use crate::pb::commandpb::auth_change::Change;
use crate::pb::commandpb::{AddUser, ManageRoot};
use crate::pb::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    DeleteRangeRequest, PutRequest,
};
use crate::state::Outcome;
use crate::state::tests::{Machine, bytes, delete, put};

pub fn add_user(name: &str) -> Change {
    Change::AddUser(AddUser {
        name: name.to_owned(),
        password_hash: bytes(&format!("hash of {name}")),
        no_password: false,
    })
}

pub fn permit(role: &str, kind: Type, key: &str, range_end: &str) -> Change {
    let perm = Some(Permission {
        perm_type: kind.into(),
        key: bytes(key),
        range_end: bytes(range_end),
    });
    let name = role.to_owned();
    Change::GrantPermission(AuthRoleGrantPermissionRequest { name, perm })
}

pub fn revoke_role(name: &str) -> Change {
    let (name, role) = (name.to_owned(), name.to_owned());
    Change::RevokeRole(AuthUserRevokeRoleRequest { name, role })
}

/// Enables auth with root, and a user `a` who may use the prefix `a/` and write the key `drop`.
pub fn setup() -> Vec<Change> {
    let user = "a".to_owned();
    let role = "a".to_owned();
    vec![
        add_user("a"),
        Change::AddRole("a".to_owned()),
        Change::GrantRole(AuthUserGrantRoleRequest { user, role }),
        permit("a", Type::Readwrite, "a/", "a0"),
        permit("a", Type::Write, "drop", ""),
        Change::ManageRoot(ManageRoot {
            password_hash: bytes("hash of root"),
            token_key: bytes("key"),
        }),
    ]
}

/// Applies `changes` without a state machine.
pub fn change(store: &mut AuthStore, changes: impl IntoIterator<Item = Change>) {
    for change in changes {
        for (key, value) in store.plan(&change).unwrap() {
            store.set(&key, value.as_deref()).unwrap();
        }
    }
}

pub fn machine() -> Machine {
    let mut machine = Machine::new();
    for change in setup() {
        assert_eq!(machine.run(command::auth(change)), Outcome::AuthChanged);
    }
    machine
}

pub fn entry(machine: &Machine, ahead: u64, user: &str, command: impl Into<Command>) -> Entry {
    let payload = command::encode_as(command.into(), Some(Caller::named(user)));
    Entry::data(machine.entry(ahead, command::sweep()).position, payload)
}

pub fn run_as(machine: &mut Machine, user: &str, command: impl Into<Command>) -> Outcome {
    let entry = entry(machine, 0, user, command);
    machine.state.apply(&[entry]).unwrap().remove(0)
}

fn pairs(machine: &Machine) -> Vec<(Bytes, Bytes)> {
    let pairs = (machine.engine).range(Bound::Included(&[KEY_PREFIX]), Bound::Unbounded);
    pairs.map(Result::unwrap).collect()
}

const DENIED: Outcome =
    Outcome::Refused(crate::error::EtcdError::Auth(AuthError::PermissionDenied));

fn assert_confined(machine: &mut Machine) {
    let inside = run_as(machine, "a", put("a/1", "v"));
    assert!(matches!(inside, Outcome::Put(Ok(_))), "{inside:?}");
    assert_eq!(run_as(machine, "a", put("b/1", "v")), DENIED);
    let anonymous = machine.run(put("a/1", "v"));
    assert_eq!(anonymous, Outcome::Refused(AuthError::UserEmpty.into()));
}

#[test]
fn a_write_logged_after_a_revocation_is_refused() {
    let mut m = machine();
    let entries = [
        entry(&m, 0, "a", put("a/1", "before")),
        entry(&m, 1, ROOT, command::auth(revoke_role("a"))),
        entry(&m, 2, "a", put("a/1", "after")),
    ];
    assert_eq!(m.state.apply(&entries).unwrap()[2], DENIED);
    assert_eq!(m.get("a/1").as_deref(), Some("before"));
}

#[test]
fn followers_refuse_what_the_primary_refuses_although_they_skip_reads() {
    let mut m = machine();
    run_as(&mut m, "a", put("drop", "v"));
    let request = DeleteRangeRequest {
        prev_kv: true,
        ..delete("drop", "")
    };
    let entry = entry(&m, 0, "a", request);
    m.state.replay(&[entry]).unwrap();
    assert_eq!(m.get("drop").as_deref(), Some("v"));
}

#[test]
fn a_lease_with_foreign_keys_cannot_be_used_or_revoked_but_expires() {
    let mut m = machine();
    let leased = |key| PutRequest {
        lease: 7,
        ..put(key, "v")
    };
    run_as(&mut m, "a", command::grant_lease(7, 10));
    for key in ["a/1", "drop", "a/2"] {
        let outcome = run_as(&mut m, "a", leased(key));
        assert!(matches!(outcome, Outcome::Put(Ok(_))), "{outcome:?}");
    }
    run_as(&mut m, ROOT, leased("b/1"));
    assert_eq!(run_as(&mut m, "a", leased("a/3")), DENIED);
    assert_eq!(run_as(&mut m, "a", command::revoke_lease(7)), DENIED);
    assert_eq!(run_as(&mut m, "a", command::compact(2)), DENIED);
    let granted = m.state.view().grant(7).unwrap().index;
    m.run(command::expire_lease(7, granted, m.state.applied().epoch));
    assert_eq!(m.get("b/1"), None);
    m.compact(2).unwrap();
}

#[test]
fn auth_survives_a_restart_and_a_snapshot() {
    let mut m = machine();
    m.reopen();
    assert_confined(&mut m);
    let mut source = m.state.snapshot().unwrap();
    let mut copy = Machine::new();
    copy.state.begin_restore().unwrap();
    while let Some(chunk) = source.next_chunk().unwrap() {
        copy.state.restore_chunk(chunk).unwrap();
    }
    copy.state.finish_restore(source.position()).unwrap();
    assert!(copy.state.view().auth().is_enabled());
    assert_confined(&mut copy);
}

#[test]
fn granting_a_range_again_replaces_its_permission() {
    let mut store = AuthStore::default();
    change(&mut store, setup());
    let narrow = |kind| permit("a", kind, "a/", "a/5");
    change(&mut store, [narrow(Type::Readwrite), narrow(Type::Read)]);
    let granted = store.roles["a"].key_permission.iter();
    let kinds: Vec<_> = granted.map(Permission::perm_type).collect();
    assert_eq!(kinds, [Type::Readwrite, Type::Read, Type::Write]);
    let too_long = store.plan(&add_user(&"x".repeat(AUTH_NAME_BYTES_MAX + 1)));
    assert_eq!(too_long, Err(AuthError::NameTooLong.into()));
}

#[test]
fn a_store_without_auth_keeps_its_format() {
    let mut m = Machine::new();
    m.put(put("k", "v")).unwrap();
    assert_eq!(pairs(&m), []);
    let payload = command::encode(put("k", "v").into());
    assert_eq!(payload, b"\x01\x0a\x06\x0a\x01k\x12\x01v"[..]);
}

/// The fields, in base64, of the fixture's lines that start with `kind`.
fn fixture(kind: &str) -> impl Iterator<Item = Vec<Bytes>> {
    let lines = include_str!("../../tests/fixtures/auth-1.txt").lines();
    let decode = |field| Bytes::from(STANDARD.decode(field).unwrap());
    lines.filter_map(move |line| {
        let fields = line.strip_prefix(kind)?.split_whitespace();
        Some(fields.map(decode).collect())
    })
}

#[test]
fn the_released_commands_and_records_still_open() {
    let mut replayed = Machine::new();
    for fields in fixture("entry") {
        let position = replayed.entry(0, command::sweep()).position;
        let entry = Entry::data(position, fields[0].clone());
        replayed.state.apply(&[entry]).unwrap();
    }
    assert_eq!(replayed.get("a/written").as_deref(), Some("v"));
    assert_eq!(replayed.get("b/refused"), None);
    let mut batch = Batch::default();
    for fields in fixture("pair") {
        batch.put(fields[0].clone(), fields[1].clone());
    }
    let mut opened = Machine::new();
    opened.engine.write(batch).unwrap();
    opened.reopen();
    assert_eq!(pairs(&opened), pairs(&replayed));
    assert_confined(&mut opened);
}
