//! Decides which changes bring the store's users to the declared ones.
//!
//! A declared user has no password, and one role, `standby.dev/NAME`, with its permissions. That role
//! also marks the user as declared: it is added first and deleted last. So the store itself says whom
//! a list has named, on any later primary, in a backup and at another site, and an interrupted change
//! continues from there.
//!
//! The first user needs auth to be on. Until then the cluster's own client certificate could do
//! everything, so it gets the root role in that step, and only then. It loses the role to a root
//! password, because tenants that log in with passwords share that certificate.

use std::collections::BTreeMap;

use bytes::Bytes;
use standby_core::identity::CLIENT;
use standby_interface::User;

use super::ranges::KeySet;
use super::store::{AuthStore, ROOT};
use crate::pb::authpb::{Permission, permission::Type};
use crate::pb::commandpb::AddUser;
use crate::pb::commandpb::auth_change::Change;
use crate::pb::etcdserverpb::{
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest,
};

const ROLE_PREFIX: &str = "standby.dev/";
/// kube-apiservers agree on their compactions through this key, which lies outside their prefix.
pub(super) const COMPACTION_KEY: &[u8] = b"compact_rev_key";

impl AuthStore {
    /// Whether a list has named the user `name`, and no later one has removed it.
    pub fn is_declared(&self, name: &str) -> bool {
        self.roles.contains_key(&role_of(name))
    }

    /// Whether any user is declared.
    pub(super) fn has_declared_users(&self) -> bool {
        self.declared_names().any(|name| name != CLIENT)
    }

    fn declared_names(&self) -> impl Iterator<Item = &str> {
        let roles = self.roles.keys();
        roles.filter_map(|role| role.strip_prefix(ROLE_PREFIX))
    }

    /// Whether the user `name` holds the role of a declared user, and is no later one of that name.
    pub fn has_declared_role(&self, name: &str) -> bool {
        let mut roles = self
            .users
            .get(name)
            .into_iter()
            .flat_map(|user| &user.record.roles);
        roles.any(|role| role.strip_prefix(ROLE_PREFIX) == Some(name))
    }

    /// Whether `name` is a user with a password that no list has named. Declaring it would destroy the
    /// password and lock out its clients, so it is left alone.
    pub fn is_taken(&self, name: &str) -> bool {
        let user = self.users.get(name);
        user.is_some_and(|user| !user.has_no_password()) && !self.is_declared(name)
    }

    /// The changes that make the store match `users`, in order. A user gains before it loses, so
    /// that no request fails which both the old and the new list permit.
    pub fn changes_for(
        &self,
        users: &[User],
        has_root_password: bool,
        token_key: impl FnOnce() -> Bytes,
    ) -> Vec<Change> {
        let is_complete = !users.is_empty() && !users.iter().any(|user| self.is_taken(&user.name));
        let enables = !has_root_password && !self.enabled && is_complete;
        let has_client =
            enables || (!has_root_password && self.enabled && self.is_declared(CLIENT));
        let is_wanted = |name: &str| match name {
            ROOT => true,
            CLIENT => has_client,
            _ => users.iter().any(|user| user.name == name),
        };
        let mut changes = self.removals(is_wanted);
        for user in users.iter().filter(|user| !self.is_taken(&user.name)) {
            self.declare(&user.name, &permissions(user), None, &mut changes);
        }
        if has_client {
            self.declare(CLIENT, &[], Some(ROOT), &mut changes);
        }
        if enables {
            let root = self.users.get(ROOT);
            if root.is_none() {
                changes.push(add_user(ROOT));
            }
            if !root.is_some_and(|root| root.is_root) {
                changes.push(grant_role(ROOT, ROOT));
            }
            changes.push(Change::Enable(token_key()));
        }
        changes
    }

    /// The changes that take away whatever `users` do not have, and that give nobody more.
    pub fn changes_within(&self, users: &[User]) -> Vec<Change> {
        let is_listed = |name: &str| users.iter().any(|user| user.name == name);
        let mut changes = self.removals(|name| [ROOT, CLIENT].contains(&name) || is_listed(name));
        for user in users {
            if let Some(role) = self.roles.get(&role_of(&user.name))
                && self.has_declared_role(&user.name)
            {
                let common = intersection(&role.key_permission, &permissions(user));
                self.declare(&user.name, &common, None, &mut changes);
            }
        }
        changes
    }

    /// The changes that delete the declared users that are not wanted.
    fn removals(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Change> {
        let mut changes = Vec::new();
        for name in self.declared_names().filter(|name| !is_wanted(name)) {
            if self.users.contains_key(name) {
                changes.push(Change::DeleteUser(name.to_owned()));
            }
            changes.push(Change::DeleteRole(role_of(name)));
        }
        changes
    }

    /// Appends the changes that leave the user `name` with exactly `wanted` and `extra_role`.
    fn declare(
        &self,
        name: &str,
        wanted: &[Permission],
        extra_role: Option<&str>,
        changes: &mut Vec<Change>,
    ) {
        let role = role_of(name);
        let stored = self.roles.get(&role);
        if stored.is_none() {
            changes.push(Change::AddRole(role.clone()));
        }
        let granted = stored.map_or(&[][..], |stored| &stored.key_permission);
        let mut missing = Vec::from_iter(wanted.iter().filter(|wanted| !granted.contains(wanted)));
        // A grant for reading may replace one for writing.
        missing.sort_by_key(|permission| permission.perm_type() == Type::Read);
        for permission in missing {
            changes.push(Change::GrantPermission(AuthRoleGrantPermissionRequest {
                name: role.clone(),
                perm: Some(permission.clone()),
            }));
        }

        let mut user = self.users.get(name);
        // No command removes a password.
        if user.take_if(|user| !user.has_no_password()).is_some() {
            changes.push(Change::DeleteUser(name.to_owned()));
        }
        if user.is_none() {
            changes.push(add_user(name));
        }
        let roles = Vec::from_iter(extra_role.into_iter().chain([role.as_str()]));
        for role in &roles {
            if !user.is_some_and(|user| user.has_role(role)) {
                changes.push(grant_role(name, role));
            }
        }
        let held = user.iter().flat_map(|user| &user.record.roles);
        for surplus in held.filter(|held| !roles.contains(&held.as_str())) {
            changes.push(Change::RevokeRole(AuthUserRevokeRoleRequest {
                name: name.to_owned(),
                role: surplus.clone(),
            }));
        }
        // A grant has already replaced a permission of another type on the same keys.
        for Permission { key, range_end, .. } in granted {
            let is_same = |wanted: &Permission| wanted.key == key && wanted.range_end == range_end;
            if !wanted.iter().any(is_same) {
                changes.push(Change::RevokePermission(AuthRoleRevokePermissionRequest {
                    role: role.clone(),
                    key: key.clone(),
                    range_end: range_end.clone(),
                }));
            }
        }
    }
}

fn role_of(name: &str) -> String {
    format!("{ROLE_PREFIX}{name}")
}

/// One permission for each prefix, because etcd stores no more.
fn permissions(user: &User) -> Vec<Permission> {
    let read = user.read.iter().map(|prefix| (prefix, Type::Read));
    let written = user
        .read_write
        .iter()
        .map(|prefix| (prefix, Type::Readwrite));
    let prefixes = BTreeMap::from_iter(read.chain(written));
    let prefixes = prefixes.into_iter().filter_map(|(prefix, kind)| {
        // UTF-8 has no byte 0xff.
        let mut end = prefix.clone().into_bytes();
        *end.last_mut()? += 1;
        Some((Bytes::from(prefix.clone()), Bytes::from(end), kind))
    });
    let compaction = (COMPACTION_KEY.into(), Bytes::new(), Type::Readwrite);
    let all = prefixes.chain(user.is_api_server.then_some(compaction));
    all.map(|(key, range_end, kind)| Permission {
        perm_type: kind.into(),
        key,
        range_end,
    })
    .collect()
}

/// What both lists permit. Their ranges are prefixes or single keys, so two are nested or disjoint.
fn intersection(granted: &[Permission], wanted: &[Permission]) -> Vec<Permission> {
    let contains = |outer: &Permission, inner: &Permission| {
        KeySet::of([(&outer.key, &outer.range_end)].into_iter())
            .covers(&inner.key, &inner.range_end)
    };
    let mut common = BTreeMap::new();
    for (old, new) in granted
        .iter()
        .flat_map(|old| wanted.iter().map(move |new| (old, new)))
    {
        let inner = match (contains(old, new), contains(new, old)) {
            (true, _) => new,
            (_, true) => old,
            _ => continue,
        };
        let kind = match (old.perm_type(), new.perm_type()) {
            (Type::Readwrite, kind) | (kind, Type::Readwrite) => kind,
            (Type::Read, Type::Read) => Type::Read,
            _ => continue,
        };
        let known = common.entry((&inner.key, &inner.range_end)).or_insert(kind);
        if *known != kind {
            *known = Type::Readwrite;
        }
    }
    let permission = |((key, range_end), kind): ((&Bytes, &Bytes), Type)| Permission {
        perm_type: kind.into(),
        key: key.clone(),
        range_end: range_end.clone(),
    };
    common.into_iter().map(permission).collect()
}

fn add_user(name: &str) -> Change {
    Change::AddUser(AddUser {
        name: name.to_owned(),
        password_hash: Bytes::new(),
        no_password: true,
    })
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole(AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    })
}

#[cfg(test)]
mod tests;
