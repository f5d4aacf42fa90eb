//! The replicated users and roles, and their layout in the engine. A store that never used auth has
//! none of these pairs. All but `uk` are the pairs of etcd's buckets, so snapshots copy them as is.
//!
//! | key | value |
//! |---|---|
//! | `ua` `authEnabled` | one byte, 0 or 1 |
//! | `ua` `authRevision` | 8 bytes, big-endian |
//! | `uk` | the key that signs simple tokens |
//! | `ur` name | `authpb.Role` |
//! | `uu` name | `authpb.User` |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;
use standby_core::credentials::Credentials;
use tokio::sync::watch;

use super::ranges::KeySet;
use crate::limits::{AUTH_ITEM_BYTES, AUTH_RECORD_COPIES};
use crate::pb::authpb::{self, permission::Type};

/// The first byte of every auth key in the engine.
pub(crate) const KEY_PREFIX: u8 = b'u';
pub(crate) const ENABLED_KEY: &[u8] = b"uaauthEnabled";
pub(super) const REVISION_KEY: &[u8] = b"uaauthRevision";
pub(crate) const TOKEN_KEY: &[u8] = b"uk";
pub(super) const ROLE_PREFIX: &[u8] = b"ur";
pub(super) const USER_PREFIX: &[u8] = b"uu";

/// The name of the user that must exist while auth is on, and of the role that may do everything.
pub(crate) const ROOT: &str = "root";
/// Starts the names of the roles that record which certificates are valid.
pub(crate) const CREDENTIAL_ROLE_PREFIX: &str = "standby.dev:";
/// The revision of etcd's auth store before any change.
const FIRST_REVISION: u64 = 1;

/// A user, with the keys that its roles permit.
pub(crate) struct User {
    pub record: authpb::User,
    pub(super) is_root: bool,
    pub(super) readable: KeySet,
    pub(super) writable: KeySet,
}

impl User {
    /// The first key and the end of each range that the user may write. `None` means no end.
    pub fn writable_ranges(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.writable.bounds()
    }

    pub fn has_role(&self, role: &str) -> bool {
        self.record.roles.iter().any(|name| name == role)
    }

    /// Whether the user can only be identified by a certificate or an external token.
    pub fn has_no_password(&self) -> bool {
        self.record
            .options
            .is_some_and(|options| options.no_password)
    }
}

/// The auth state after some log entry. It is not `Debug`, because it holds secrets.
#[derive(Clone)]
pub(crate) struct AuthStore {
    pub enabled: bool,
    /// Grows with every change of a user or role.
    pub revision: u64,
    /// Empty while auth is off, and after an import until the primary has chosen a key.
    pub token_key: Bytes,
    pub users: BTreeMap<String, Arc<User>>,
    pub roles: BTreeMap<String, Arc<authpb::Role>>,
    permitted: BTreeMap<String, Arc<Permitted>>,
    /// The records that some of the roles spell out. There are two only while the author changes.
    pub(super) credentials: Arc<[Credentials]>,
}

/// The keys that a role permits.
struct Permitted {
    readable: KeySet,
    writable: KeySet,
}

impl Permitted {
    fn by(role: &authpb::Role) -> Self {
        let keys = |kind: Type| {
            let granted = role.key_permission.iter().filter(|permission| {
                [kind as i32, Type::Readwrite as i32].contains(&permission.perm_type)
            });
            KeySet::of(granted.map(|permission| (&permission.key, &permission.range_end)))
        };
        Self {
            readable: keys(Type::Read),
            writable: keys(Type::Write),
        }
    }
}

impl Default for AuthStore {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            token_key: Bytes::new(),
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            permitted: BTreeMap::new(),
            credentials: Arc::default(),
        }
    }
}

impl AuthStore {
    /// The users without the root role.
    pub fn tenants(&self) -> impl Iterator<Item = (&str, &User)> {
        let users = self
            .users
            .iter()
            .map(|(name, user)| (name.as_str(), &**user));
        users.filter(|(_, user)| !user.is_root)
    }

    /// Whether the clients of `name` must leave a share of the node to other tenants. A certificate can
    /// outlive its user, so that includes unknown names.
    pub fn has_neighbors(&self, name: &str) -> bool {
        self.enabled
            && self.users.get(name).is_none_or(|user| !user.is_root)
            && self.tenants().any(|(other, _)| other != name)
    }

    /// The estimated memory of the users and roles.
    pub fn memory_bytes(&self) -> u64 {
        let users = self.users.values().map(|user| &user.record);
        let users = users.map(|user| (user.encoded_len(), user.roles.len()));
        let roles = self.roles.values();
        let roles = roles.map(|role| (role.encoded_len(), role.key_permission.len()));
        (users.chain(roles))
            .map(|(bytes, items)| AUTH_RECORD_COPIES * bytes + AUTH_ITEM_BYTES * (items + 1))
            .sum::<usize>() as u64
    }

    /// Takes in an engine pair, or its removal. Loading and applying both go through here, so memory
    /// and engine cannot differ.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        let damaged =
            |why: &dyn std::fmt::Display| format!("the auth record {}: {why}", key.escape_ascii());
        let name = |name| str::from_utf8(name).map_err(|error| damaged(&error));
        if let Some(user) = key.strip_prefix(USER_PREFIX) {
            let record = value.map(authpb::User::decode).transpose();
            self.set_user(name(user)?, record.map_err(|error| damaged(&error))?);
        } else if let Some(role) = key.strip_prefix(ROLE_PREFIX) {
            let record = value.map(authpb::Role::decode).transpose();
            self.set_role(name(role)?, record.map_err(|error| damaged(&error))?);
        } else {
            match (key, value.unwrap_or_default()) {
                (ENABLED_KEY, [flag @ (0 | 1)]) => self.enabled = *flag == 1,
                (REVISION_KEY, number) => {
                    let number = number.try_into().map_err(|_| damaged(&"not 8 bytes"))?;
                    self.revision = u64::from_be_bytes(number);
                }
                (TOKEN_KEY, secret) => self.token_key = Bytes::copy_from_slice(secret),
                _ => return Err(damaged(&"unknown key or value")),
            }
        }
        Ok(())
    }

    fn set_user(&mut self, name: &str, record: Option<authpb::User>) {
        let Some(record) = record else {
            self.users.remove(name);
            return;
        };
        let roles = || (record.roles.iter()).filter_map(|role| self.permitted.get(role));
        let readable = KeySet::union(roles().map(|role| &role.readable));
        let writable = KeySet::union(roles().map(|role| &role.writable));
        let user = User {
            is_root: record.roles.iter().any(|role| role == ROOT),
            readable,
            writable,
            record,
        };
        self.users.insert(name.to_owned(), Arc::new(user));
    }

    fn set_role(&mut self, name: &str, record: Option<authpb::Role>) {
        if let Some(record) = record {
            let permitted = Arc::new(Permitted::by(&record));
            self.permitted.insert(name.to_owned(), permitted);
            self.roles.insert(name.to_owned(), Arc::new(record));
        } else {
            self.permitted.remove(name);
            self.roles.remove(name);
        }
        if name.starts_with(CREDENTIAL_ROLE_PREFIX) {
            self.credentials = self.read_credentials().into();
        }
        let holders = self.users.iter().filter(|(_, user)| user.has_role(name));
        let holders: Vec<_> = holders
            .map(|(name, user)| (name.clone(), user.record.clone()))
            .collect();
        for (name, record) in holders {
            self.set_user(&name, Some(record));
        }
    }
}

/// The auth state that requests are checked against.
#[derive(Default)]
pub(crate) struct Published {
    /// Spares requests the lock while auth is off.
    enabled: AtomicBool,
    store: RwLock<Arc<AuthStore>>,
    changes: watch::Sender<()>,
}

impl Published {
    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    pub fn get(&self) -> Arc<AuthStore> {
        Arc::clone(&self.store.read())
    }

    pub fn set(&self, store: &Arc<AuthStore>) {
        *self.store.write() = Arc::clone(store);
        self.enabled.store(store.enabled, Ordering::Release);
        self.changes.send_replace(());
    }

    /// Follows the calls of [`Self::set`].
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}
