//! The annotation that stores the [`Ledger`]. It is on the CA's Secret, so that it lasts as long as the
//! certificates could be valid. The operator never changes a user's own CA, and takes its own Secret then.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use standby_api::names::{ANNOTATION_CREDENTIALS, ANNOTATION_USERS};
use standby_core::credentials::Credential;

use super::pki::Authority;
use super::pod::short_hash;
use crate::spec::ledger::Ledger;
use crate::spec::users::UserSecret;
use crate::spec::validate::ValidatedCluster;

const VERSION: u32 = 1;
/// A higher serial cannot have been issued, and could overflow.
pub const SERIAL_MAX: u64 = 1 << 62;

/// The value of the annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLedger {
    version: u32,
    /// The ledger.
    pub ledger: Ledger,
    /// The users' Secrets that may exist, each with its user.
    pub secrets: BTreeMap<String, String>,
}

impl StoredLedger {
    /// The value on the Secret `holder`, unless it has none. An unreadable one gives way to an empty one of
    /// `author`.
    #[must_use]
    pub fn read(holder: &ObjectMeta, author: &str) -> Option<Self> {
        let text = holder.annotations.as_ref()?.get(ANNOTATION_CREDENTIALS)?;
        let stored = serde_json::from_str(text).ok().filter(|stored: &Self| {
            stored.version == VERSION && stored.ledger.credentials.issued <= SERIAL_MAX
        });
        let mut stored = stored.unwrap_or_else(|| Self::empty(author));
        stored.ledger.is_used = true;
        Some(stored)
    }

    fn empty(author: &str) -> Self {
        let mut ledger = Ledger::default();
        author.clone_into(&mut ledger.credentials.author);
        Self {
            version: VERSION,
            ledger,
            secrets: BTreeMap::new(),
        }
    }

    /// The value for a cluster that has none. The certificates that 0.10.0 has issued are valid, for the
    /// users that it has listed on the `operator`'s Secret.
    #[must_use]
    pub fn first(cluster: &ValidatedCluster, operator: Option<&ObjectMeta>, author: &str) -> Self {
        let listed = operator.and_then(|secret| secret.annotations.as_ref()?.get(ANNOTATION_USERS));
        let mut first = Self::empty(author);
        for user in listed.iter().flat_map(|all| all.split_terminator(',')) {
            first.ledger.is_used = true;
            let valid = &mut first.ledger.credentials.valid;
            valid.insert(user.to_owned(), Credential::default());
            let name = UserSecret::default_name(&cluster.name, user);
            first.secrets.insert(name, user.to_owned());
        }
        first
    }
}

/// The author of a new ledger. With the cluster's `own` CA, it is the same again after a restore of the
/// objects, so that the store's copy still counts. A user's own CA outlives its ledgers, and an old store's
/// copy must not pass for the latest.
#[must_use]
pub fn author(cluster: &ValidatedCluster, own: Option<&Authority>) -> String {
    let site = cluster.sites.own_name();
    own.map_or_else(
        || cluster.uid.clone(),
        |ca| short_hash(&(ca.certificate_pem(), site)),
    )
}
