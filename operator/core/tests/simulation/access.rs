//! The objects that decide who gets in: the `NetworkPolicy`s, the users and their Secrets.

use std::collections::BTreeSet;
use std::sync::Arc;

use standby_operator_core::reconciler::{Round, UserList};
use standby_operator_core::resources::protection;
use standby_operator_core::spec::users::Users;
use standby_operator_core::spec::validate::ValidatedCluster;
use standby_operator_core::tracker::{Impact, Writer};

use super::{Pod, Sim};

impl Sim {
    /// Writes the policies and the users' Secrets, as the operator does before it creates any pod.
    pub(super) fn apply_access(&mut self, round: &Round) {
        let (cluster, now) = (self.spec().clone(), self.now());
        let may_apply = self.operator.reconciler.may_apply(round);
        let open = self.apply_policies(&cluster, may_apply);
        let reconciler = &mut self.operator.reconciler;
        if self.refuses_policies && cluster.any_pod_relies_on_policy() {
            let message = "cannot apply NetworkPolicy db: forbidden".to_owned();
            (reconciler.refusals()).refused(Writer::Objects, Impact::Indirect, message, now);
        } else {
            reconciler.refusals().clear(Writer::Objects);
        }
        let access = reconciler.access();
        access.on_policies_checked(&cluster, open);

        self.ledger = access.ledger().unwrap_or(&self.ledger).clone();
        let may_create = may_apply && round.applied_users().is_some();
        let secrets = cluster.user_secrets().iter().filter_map(|secret| {
            let credential = *self.ledger.credentials.valid.get(&secret.user)?;
            let exists = may_create || self.user_secrets.contains_key(&secret.name);
            exists.then(|| (secret.name.clone(), credential))
        });
        self.user_secrets = secrets.collect();
        access.on_secrets_checked(self.ledger.clone(), self.user_secrets.clone());
    }

    /// Returns the policies that leave the data open.
    fn apply_policies(&mut self, cluster: &ValidatedCluster, may_apply: bool) -> BTreeSet<String> {
        let mut open = BTreeSet::new();
        // Building the policies would slow down every step of every walk.
        if !cluster.any_pod_relies_on_policy() {
            self.policies.clear();
            return open;
        }
        for wanted in protection::policies(cluster, false) {
            let name = wanted.metadata.name.clone().expect("a name");
            if may_apply && !self.refuses_policies {
                self.policies.insert(name.clone(), wanted);
            }
            if !protection::restricts_clients(cluster, self.policies.get(&name)) {
                open.insert(name);
            }
        }
        open
    }

    /// Why the operator creates no pod of `spec`, if it would serve everyone.
    pub(super) fn missing_policy(&self, spec: &ValidatedCluster) -> Option<String> {
        let guards = spec
            .relies_on_policy()
            .then(|| protection::guards(spec, false))?;
        let is_open = |name: &String| !protection::restricts_clients(spec, self.policies.get(name));
        let name = guards.into_iter().find(is_open)?;
        Some(format!(
            "NetworkPolicy {name} does not restrict its clients"
        ))
    }

    /// A node that serves any client, although the operator could have locked it down.
    pub fn open_node(&self) -> Option<&String> {
        let is_open = |name: &String, pod: &Pod| {
            let group = name.rsplit_once('-').expect("a serial").0;
            let policy = if pod.never_promoted { group } else { "db" };
            pod.needs_no_credentials()
                && !self.policies.contains_key(policy)
                && !self.partitioned.contains(name)
                && pod.deleting_since.is_none()
                && pod.process.iter().any(|process| !process.refuses_clients)
        };
        let mut pods = self.pods.iter();
        pods.find_map(|(name, pod)| is_open(name, pod).then_some(name))
    }

    /// The primary `name` applies the list that it was last pushed. Only the users' names matter here.
    pub(super) fn apply_users(&mut self, name: &str) {
        match (self.process_mut(name).users.clone(), &self.users) {
            (Some(UserList::Exactly(users)), _) => self.users = Some(users),
            (Some(UserList::AtMost(limit)), Some(stored)) if stored.list != limit.list => {
                let mut list = stored.list.clone();
                list.retain(|user| limit.list.iter().any(|kept| kept.name == user.name));
                let narrowed = Users {
                    list,
                    ..Users::default()
                };
                self.users = Some(Arc::new(narrowed));
            }
            _ => {}
        }
    }
}
