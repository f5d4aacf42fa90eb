//! The annotation that stores the [`Ledger`]. It is on the CA's Secret, so that it lasts as long as the
//! certificates could be valid. The operator never changes a user's own CA, and takes its own Secret then.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use standby_api::names::{ANNOTATION_CREDENTIALS, ANNOTATION_USERS};
use standby_core::credentials::Credential;

use crate::model::Ledger;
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
    /// The value on the Secret `holder`, unless it has none. An unreadable one has no valid credential.
    #[must_use]
    pub fn read(cluster: &ValidatedCluster, holder: &ObjectMeta) -> Option<Self> {
        let text = holder.annotations.as_ref()?.get(ANNOTATION_CREDENTIALS)?;
        let stored = serde_json::from_str(text).ok().filter(|stored: &Self| {
            stored.version == VERSION && stored.ledger.credentials.issued <= SERIAL_MAX
        });
        let mut stored = stored.unwrap_or_else(|| Self::first(cluster, None));
        stored.ledger.is_used = true;
        Some(stored)
    }

    /// The value for a cluster that has none. The certificates that 0.10.0 has issued are valid, for the
    /// users that it has listed on the `operator`'s Secret.
    #[must_use]
    pub fn first(cluster: &ValidatedCluster, operator: Option<&ObjectMeta>) -> Self {
        let listed = operator.and_then(|secret| secret.annotations.as_ref()?.get(ANNOTATION_USERS));
        let mut ledger = Ledger::default();
        ledger.credentials.author.clone_from(&cluster.uid);
        let mut secrets = BTreeMap::new();
        for user in listed.iter().flat_map(|all| all.split_terminator(',')) {
            ledger.is_used = true;
            let valid = &mut ledger.credentials.valid;
            valid.insert(user.to_owned(), Credential::default());
            let name = UserSecret::default_name(&cluster.name, user);
            secrets.insert(name, user.to_owned());
        }
        Self {
            version: VERSION,
            ledger,
            secrets,
        }
    }

    /// Whether the recorded Secret `name` is to be deleted. Without a valid list, only a removed user's is.
    #[must_use]
    pub fn is_obsolete(&self, cluster: &ValidatedCluster, name: &str) -> bool {
        let is_declared = |user: &String| self.ledger.credentials.valid.contains_key(user);
        let mut wanted = cluster.user_secrets().iter();
        match cluster.users {
            Some(_) => !wanted.any(|secret| secret.name == name && is_declared(&secret.user)),
            None => !self.secrets.get(name).is_some_and(is_declared),
        }
    }
}
