//! Histories of etcd requests, with the outcomes that etcd's API defines for them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use etcd_client::{Client, ConnectOptions};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_core::{Entry, Epoch};
use standby_etcd::command::{self, Command};
use standby_etcd::pb::commandpb::auth_change::Change;
use standby_etcd::pb::commandpb::{AddUser, Caller, ManageRoot};
use standby_etcd::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use standby_etcd::pb::etcdserverpb::request_op::Request;
use standby_etcd::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest,
};
use standby_etcd::state::{EtcdState, HOT_KEYS_FROM};
use standby_interface::StateMachine as _;
use standby_store::engine::{Engine as _, FjallEngine};

use super::history::{History, KEYS, Subject, padded, replay, unpadded};
use super::model::{State, USERS, Version};
use crate::workload::{Workload as _, etcd_key};

pub const UNKNOWN_LEASE: i64 = 99;
const ENTRIES: u64 = 75;
const ROOT: &str = "root";
const PASSWORD: &str = "secret";
const PASSWORD_HASH: &str = "$2b$04$5eOqb4oZwDpqHLOLUtt5g.zojnUBk.UojWeBLLR0YfLamDakxmNIq";

pub struct Requests {
    pub history: History,
    /// The index of the entry that granted each lease.
    leases: BTreeMap<i64, u64>,
    /// Empty while authentication is off. Only root has a permission.
    users: BTreeSet<&'static str>,
}

fn put_request(key: u64, value: &str, lease: i64) -> PutRequest {
    PutRequest {
        key: etcd_key(key).into(),
        value: padded(value),
        lease,
        ..PutRequest::default()
    }
}

/// The version of [`USERS`].
fn listing<'a>(users: impl Iterator<Item = &'a str>) -> Version {
    Version {
        value: users.collect::<Vec<_>>().join(", "),
        ..Version::default()
    }
}

impl Requests {
    pub fn new(uses_segments: bool) -> Self {
        let empty = State {
            mark: 1,
            ..State::default()
        };
        Self {
            history: History::new(empty, uses_segments),
            leases: BTreeMap::new(),
            users: BTreeSet::new(),
        }
    }

    /// Logs a command that makes the `puts`, and deletes the keys for which `is_deleted` holds.
    fn log(
        &mut self,
        command: Command,
        puts: &[(u64, &str, i64)],
        is_deleted: impl Fn(u64, &Version) -> bool,
    ) {
        let mut state = self.history.state().clone();
        let mark = state.mark + 1;
        state.keys.retain(|key, version| !is_deleted(*key, version));
        for &(key, value, lease) in puts {
            let old = state.keys.get(&key);
            let new = Version {
                value: value.to_owned(),
                mark,
                number: old.map_or(1, |old| old.number + 1),
                created: old.map_or(mark, |old| old.created),
                lease,
            };
            state.keys.insert(key, new);
        }
        if state.keys != self.history.state().keys {
            state.mark = mark;
        }
        self.log_as(ROOT, command, state);
    }

    fn log_as(&mut self, user: &str, command: Command, state: State) {
        let has_auth = self.history.state().keys.contains_key(&USERS);
        let caller = has_auth.then(|| Caller::named(user));
        self.history
            .push(command::encode_as(command, caller), state);
    }

    /// Adds or deletes a user. The first must be root, which enables authentication.
    fn toggle_user(&mut self, name: &'static str) {
        let change = if !self.users.insert(name) {
            self.users.remove(name);
            Change::DeleteUser(name.to_owned())
        } else if name == ROOT {
            Change::ManageRoot(ManageRoot {
                password_hash: PASSWORD_HASH.into(),
                token_key: vec![7; 32].into(),
            })
        } else {
            Change::AddUser(AddUser {
                name: name.to_owned(),
                password_hash: PASSWORD_HASH.into(),
                no_password: false,
            })
        };
        let mut state = self.history.state().clone();
        state
            .keys
            .insert(USERS, listing(self.users.iter().copied()));
        self.log_as(ROOT, command::auth(change), state);
    }

    /// Logs a put that is refused only for its caller, and then one that takes effect.
    fn put_after_a_denied_one(&mut self, denied: u64, key: u64, value: String) {
        let state = self.history.state().clone();
        self.log_as("guest", put_request(denied, "denied", 0).into(), state);
        self.put(key, &value, 0);
        self.history.targets.push(value);
    }

    pub fn put(&mut self, key: u64, value: &str, lease: i64) {
        let is_accepted = lease == 0 || self.leases.contains_key(&lease);
        let put = is_accepted.then_some((key, value, lease));
        self.log(
            put_request(key, value, lease).into(),
            put.as_slice(),
            |_, _| false,
        );
    }

    pub fn delete(&mut self, keys: Range<u64>) {
        let request = DeleteRangeRequest {
            key: etcd_key(keys.start).into(),
            range_end: etcd_key(keys.end).into(),
            ..DeleteRangeRequest::default()
        };
        self.log(request.into(), &[], |key, _| keys.contains(&key));
    }

    /// Puts the keys of `then` if `key` has the mod revision `mark`, and else those of `otherwise`.
    pub fn transact(&mut self, key: u64, mark: u64, then: &[u64], otherwise: &[u64]) {
        let value = self.history.new_value(key);
        let op = |key: &u64| RequestOp {
            request: Some(Request::RequestPut(put_request(*key, &value, 0))),
        };
        let request = TxnRequest {
            compare: vec![Compare {
                target: CompareTarget::Mod.into(),
                key: etcd_key(key).into(),
                target_union: Some(TargetUnion::ModRevision(mark.cast_signed())),
                ..Compare::default()
            }],
            success: then.iter().map(op).collect(),
            failure: otherwise.iter().map(op).collect(),
        };
        let keys = if self.mod_revision(key) == mark {
            then
        } else {
            otherwise
        };
        let puts: Vec<_> = keys.iter().map(|key| (*key, &value[..], 0)).collect();
        self.log(request.into(), &puts, |_, _| false);
    }

    fn mod_revision(&self, key: u64) -> u64 {
        self.history
            .state()
            .keys
            .get(&key)
            .map_or(0, |version| version.mark)
    }

    /// Grants a lease, or lets it expire. An expiry that `is_late` concerns an earlier grant.
    fn toggle_lease(&mut self, id: i64, is_late: bool) {
        let Some(&granted) = self.leases.get(&id) else {
            self.leases.insert(id, self.history.next_index());
            return self.log(command::grant_lease(id, 3600), &[], |_, _| false);
        };
        if !is_late {
            self.leases.remove(&id);
        }
        let expiry = command::expire_lease(id, granted - u64::from(is_late), Epoch(1));
        self.log(expiry, &[], |_, version| !is_late && version.lease == id);
    }

    fn add_random(&mut self, rng: &mut StdRng, compacts: bool) {
        let key = rng.random_range(0..KEYS);
        let other = (key + rng.random_range(1..KEYS)) % KEYS;
        let lease = rng.random_range(1..3);
        let value = self.history.new_value(key);
        match rng.random_range(0..if self.users.is_empty() { 20 } else { 24 }) {
            0..2 => self.toggle_lease(lease, rng.random_bool(0.3)),
            2..4 => self.put(key, &value, lease),
            4..6 => {
                self.put(other, "refused", UNKNOWN_LEASE);
                self.put(key, &value, 0);
                self.history.targets.push(value);
            }
            6..9 => self.delete(key..key + rng.random_range(1..3)),
            9..12 => self.put(key % 3, "repeated", 0),
            12 => self.transact(key, 0, &[key], &[]),
            13 => self.transact(key, 0, &[key], &[other]),
            14 => self.transact(key, self.mod_revision(key), &[key, other], &[]),
            15 if compacts => {
                let revision = self.history.state().mark.cast_signed() - rng.random_range(0..8);
                self.log(command::compact(revision.max(1)), &[], |_, _| false);
            }
            20..22 => self.toggle_user(["guest", "other"][rng.random_range(0..2)]),
            22..24 => self.put_after_a_denied_one(other, key, value),
            _ => self.put(key, &value, 0),
        }
    }
}

impl Subject for Client {
    fn generate(rng: &mut StdRng) -> History {
        let auth_from = rng
            .random_bool(0.4)
            .then(|| rng.random_range(0..ENTRIES / 2));
        // The others are volumes of earlier versions.
        let mut requests = Requests::new(rng.random_bool(0.8));
        requests.history.keys.insert(USERS);
        let compacts = rng.random_bool(0.5);
        while requests.history.next_index() < ENTRIES {
            if requests.users.is_empty()
                && auth_from.is_some_and(|index| index <= requests.history.next_index())
            {
                requests.toggle_user(ROOT);
            }
            requests.add_random(rng, compacts);
        }
        requests.history
    }

    fn apply(dir: &Path, history: &History, entries: &[Entry]) {
        let engine = FjallEngine::open(dir, &history.engine_options(HOT_KEYS_FROM));
        let engine = Arc::new(engine.expect("open the engine"));
        let mut state = EtcdState::open(engine.clone()).expect("open the state");
        replay(&mut state, entries);
        while state.clean_up().expect("sweep") {}
        engine.reclaim().expect("collect the segments");
    }

    async fn log_in(address: &str) -> anyhow::Result<Self> {
        let mut client = Self::connect_to(address).await?;
        match client.read(KEYS).await {
            Err(error) if error.to_string().contains("user name is empty") => {
                let options = ConnectOptions::new().with_user(ROOT, PASSWORD);
                Ok(Self::connect([address], Some(options)).await?)
            }
            _ => Ok(client),
        }
    }

    async fn version_of(&mut self, key: u64) -> anyhow::Result<Option<Version>> {
        if key == USERS {
            let mut auth = self.auth_client();
            let login = auth.authenticate(ROOT.into(), PASSWORD.into()).await;
            if login.is_err_and(|error| error.to_string().contains("not enabled")) {
                return Ok(None);
            }
            let users = self.user_list().await?;
            return Ok(Some(listing(users.users().iter().map(String::as_str))));
        }
        let answer = self.get(etcd_key(key), None).await?;
        Ok(answer.kvs().first().map(|kv| Version {
            value: unpadded(kv.value()),
            mark: kv.mod_revision().cast_unsigned(),
            number: kv.version(),
            created: kv.create_revision().cast_unsigned(),
            lease: kv.lease(),
        }))
    }
}
