//! What is known about the objects that decide who gets in.

use std::collections::{BTreeMap, BTreeSet};

use standby_core::credentials::Credential;

use crate::model::Observation;
use crate::resources::credentials::SERIAL_MAX;
use crate::resources::protection::lockdown_cause;
use crate::spec::ledger::Ledger;
use crate::spec::validate::ValidatedCluster;

/// The state of the users' certificates and of the `NetworkPolicy`s. Each part is `None` until the driver
/// has first reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    ledger: Option<Ledger>,
    /// The credential in each user's Secret, by the Secret's name.
    pub(crate) secrets: Option<BTreeMap<String, Credential>>,
    /// The policies that should restrict clients, and do not.
    pub(crate) open_policies: Option<BTreeSet<String>>,
    /// Why the nodes that may take over refuse all clients, if they do.
    pub(crate) lockdown: Option<String>,
}

impl Access {
    /// The ledger, as it must be pushed and stored.
    #[must_use]
    pub const fn ledger(&self) -> Option<&Ledger> {
        self.ledger.as_ref()
    }

    /// Takes in the `stored` ledger, and the credentials that the users' Secrets hold.
    pub fn on_secrets_checked(&mut self, stored: Ledger, secrets: BTreeMap<String, Credential>) {
        match &mut self.ledger {
            Some(ledger) => ledger.merge(&stored.credentials),
            None => self.ledger = Some(stored),
        }
        self.secrets = Some(secrets);
    }

    /// Takes in the policies that should restrict clients, and do not.
    pub fn on_policies_checked(&mut self, cluster: &ValidatedCluster, open: BTreeSet<String>) {
        self.lockdown = lockdown_cause(cluster, &open).map(|policy| {
            format!(
                "the nodes refuse all clients, because those need no credentials and NetworkPolicy \
                 {policy} does not restrict them; resolve what Stalled names, or set \
                 spec.networkPolicy.enabled to false if another policy protects the cluster"
            )
        });
        self.open_policies = Some(open);
    }

    pub(super) fn observe(&mut self, observation: &Observation) {
        let declarations = &observation.cluster.desired.declarations;
        let (Some(ledger), Some(declarations)) = (&mut self.ledger, declarations) else {
            return;
        };
        let reports = observation
            .all_nodes()
            .filter_map(|(_, facts)| facts.live());
        let users = reports.filter_map(|report| report.storage.users.as_ref());
        let copies = users.filter_map(|users| users.later_credentials.as_ref());
        for copy in copies.filter(|copy| copy.issued <= SERIAL_MAX) {
            ledger.merge(copy);
        }
        ledger.follow(declarations, observation.wall);
    }
}
