//! The store's copy of the valid credentials. It decides on a node that has restarted while no operator
//! runs, and corrects an operator whose objects were restored.
//!
//! The copy consists of empty roles that nobody holds, so it needs no new command or snapshot format:
//!
//! | role | meaning |
//! |---|---|
//! | `standby.dev:AUTHOR:USER:CREDENTIAL` | a valid credential |
//! | `standby.dev:AUTHOR:ISSUED` | the highest serial |
//!
//! A credential that is missing up to that serial counts as withdrawn. So the serial is written last,
//! and without one an author's roles do not count.

use std::collections::BTreeMap;
use std::ops::Bound;

use standby_core::credentials::{Credential, Credentials};

use super::store::{AuthStore, CREDENTIAL_ROLE_PREFIX};
use crate::pb::commandpb::auth_change::Change;

impl AuthStore {
    /// Whether `credential` is the valid one of `user`. A store without a record has been written only by
    /// 0.10.0, which withdraws none.
    pub fn admits(&self, pushed: Option<&Credentials>, user: &str, credential: Credential) -> bool {
        let Some(pushed) = pushed else {
            let mut stored = self.credentials.iter();
            return self.credentials.is_empty() || stored.any(|all| all.has(user, credential));
        };
        let copy = self.copy_of(pushed).unwrap_or(pushed);
        pushed.admits_with(copy, user, credential)
    }

    /// The copy of `pushed`, if it knows of a change that `pushed` lacks.
    pub fn later_credentials(&self, pushed: &Credentials) -> Option<&Credentials> {
        let copy = self.copy_of(pushed);
        copy.filter(|copy| pushed.merged(copy) != *pushed)
    }

    /// The changes that merge `pushed` into its copy, and drop those of other authors.
    pub fn changes_for_credentials(&self, pushed: &Credentials) -> Vec<Change> {
        let wanted = pushed.merged(self.copy_of(pushed).unwrap_or(pushed));
        let is_unused = wanted.issued == 0 && wanted.valid.is_empty();
        if is_unused && self.credentials.is_empty() && !self.has_declared_users() {
            return Vec::new();
        }
        let Credentials { author, issued, .. } = &wanted;
        let role =
            |(user, credential)| format!("{CREDENTIAL_ROLE_PREFIX}{author}:{user}:{credential}");
        let mut roles = Vec::from_iter(wanted.valid.iter().map(role));
        roles.push(format!("{CREDENTIAL_ROLE_PREFIX}{author}:{issued}"));

        let surplus = self.credential_roles().filter(|role| !roles.contains(role));
        let (serials, withdrawn): (Vec<_>, Vec<_>) =
            surplus.partition(|role| matches!(parts(role)[..], [_, _]));
        let (own, foreign): (Vec<_>, Vec<_>) =
            (withdrawn.into_iter()).partition(|role| parts(role)[0] == author);
        let delete = |role: &String| Change::DeleteRole(role.clone());
        let missing = roles.iter().filter(|role| !self.roles.contains_key(*role));
        // Another author's serial goes before its credentials, which that author would take for withdrawn.
        (own.into_iter().map(delete))
            .chain(missing.cloned().map(Change::AddRole))
            .chain(serials.into_iter().chain(foreign).map(delete))
            .collect()
    }

    /// The records that the roles spell out.
    pub(super) fn read_credentials(&self) -> Vec<Credentials> {
        let mut records = BTreeMap::<&str, Credentials>::new();
        let mut valid = Vec::new();
        for role in self.credential_roles() {
            match parts(role)[..] {
                [author, issued] if let Ok(issued) = issued.parse() => {
                    let record = records.entry(author).or_default();
                    author.clone_into(&mut record.author);
                    record.issued = record.issued.max(issued);
                }
                [author, user, credential] if let Ok(credential) = credential.parse() => {
                    valid.push((author, user, credential));
                }
                _ => {}
            }
        }
        for (author, user, credential) in valid {
            if let Some(record) = records.get_mut(author) {
                record.valid.insert(user.to_owned(), credential);
            }
        }
        records.into_values().collect()
    }

    fn copy_of(&self, pushed: &Credentials) -> Option<&Credentials> {
        let mut stored = self.credentials.iter();
        stored.find(|copy| copy.author == pushed.author)
    }

    fn credential_roles(&self) -> impl Iterator<Item = &String> {
        let from_prefix = (Bound::Included(CREDENTIAL_ROLE_PREFIX), Bound::Unbounded);
        let roles = self.roles.range::<str, _>(from_prefix);
        roles
            .map(|(role, _)| role)
            .take_while(|role| role.starts_with(CREDENTIAL_ROLE_PREFIX))
    }
}

/// What follows the prefix of `role`.
fn parts(role: &str) -> Vec<&str> {
    role.split(':').skip(1).collect()
}

#[cfg(test)]
mod tests;
