//! The operator's record of the declared users' valid certificates.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use standby_core::credentials::Credentials;

use super::withdrawals::{Declarations, Rotation};

/// The valid credentials, and the requests that they answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// The credentials.
    pub credentials: Credentials,
    /// The last requests for a new certificate, of each user that has any.
    pub rotations: BTreeMap<String, Rotation>,
    /// Whether a credential has ever been withdrawn.
    #[serde(rename = "hasWithdrawn")]
    pub has_withdrawn: bool,
    /// Whether a user has ever been declared. Until then the ledger is not stored.
    #[serde(skip)]
    pub is_used: bool,
}

impl Ledger {
    /// Withdraws the credentials of removed and rotated users, and gives one to each that has none.
    pub fn follow(&mut self, declared: &Declarations, wall: Timestamp) {
        let users = &declared.users;
        self.is_used |= !users.is_empty();
        let credentials = &mut self.credentials;
        self.has_withdrawn |= credentials
            .valid
            .keys()
            .any(|user| !users.contains_key(user));
        (credentials.valid).retain(|user, _| users.contains_key(user));
        self.rotations.retain(|user, _| users.contains_key(user));
        for (user, rotation) in users {
            let before = self.rotations.remove(user).unwrap_or_default();
            let has_one = credentials.valid.contains_key(user);
            if !has_one || rotation.is_requested_since(&before) {
                self.has_withdrawn |= has_one;
                credentials.issue(user, wall.as_microsecond().unsigned_abs());
            }
            if *rotation != Rotation::default() {
                self.rotations.insert(user.clone(), rotation.clone());
            }
        }
    }

    /// Takes in what another copy of the credentials has issued and withdrawn.
    pub fn merge(&mut self, copy: &Credentials) {
        self.credentials = self.credentials.merged(copy);
    }
}
