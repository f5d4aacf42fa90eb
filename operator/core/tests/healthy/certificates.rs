//! A cluster's Secrets under the core's rules of renewal, applied in the order of the operator's I/O layer.

use jiff::{SignedDuration, Timestamp};
use json_patch::merge;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use standby_operator_core::resources::ca_rotation::{self, Step};
use standby_operator_core::resources::expiry::Expiry;
use standby_operator_core::resources::pki::{Authority, Subject};
use standby_operator_core::resources::secret::{self, KEY_CERTIFICATE};
use standby_operator_core::spec::validate::ValidatedCluster;

/// A CA of this age is rotated about three months later.
const CA_AGE: SignedDuration = SignedDuration::from_hours(2_340 * 24);

const SUBJECTS: [Subject<'static>; 4] = [
    Subject::Client,
    Subject::Operator,
    Subject::Archiver,
    Subject::Node {
        cluster: "db",
        namespace: "shop",
        pod: "db-1",
    },
];

pub struct Certificates {
    pub ca: Secret,
    /// The Secret of each of the [`SUBJECTS`].
    leaves: [Secret; SUBJECTS.len()],
    /// How often each has been issued.
    pub issued: [usize; SUBJECTS.len()],
    /// The steps that the CA's rotations have taken.
    pub steps: Vec<Step>,
}

impl Certificates {
    pub fn with_old_ca(cluster: &ValidatedCluster, now: Timestamp) -> Self {
        let ca = Authority::new("db", "shop", now - CA_AGE).expect("a CA");
        Self {
            ca: secret::authority(cluster, &ca),
            leaves: Default::default(),
            issued: Default::default(),
            steps: Vec::new(),
        }
    }

    /// Does what is due, and checks that nothing was due for so long that the alert fired.
    pub fn renew(&mut self, cluster: &ValidatedCluster, now: Timestamp) {
        for stored in self.leaves.iter().chain([&self.ca]) {
            let expiry = Expiry::first(stored, KEY_CERTIFICATE);
            assert!(
                expiry.is_none_or(|expiry| now < expiry.overdue),
                "{now}: {expiry:?}"
            );
        }
        let ca = Authority::from_secret(&self.ca).expect("a CA");
        let before = self.issued;
        for (index, subject) in SUBJECTS.iter().enumerate() {
            if ca.renewal(&self.leaves[index], subject, now).is_some() {
                let issued = ca.issue(subject, now).expect("a certificate");
                self.leaves[index] =
                    secret::leaf(cluster, secret::client_name(&cluster.name), &issued);
                self.issued[index] += 1;
            }
        }
        if self.issued == before
            && let Some(step) = ca_rotation::due(&self.ca, now)
        {
            let patch = ca_rotation::patch(&self.ca, step, "db", "shop", now).expect("a patch");
            let mut stored = json!(self.ca);
            merge(&mut stored, &patch);
            self.ca = serde_json::from_value(stored).expect("a Secret");
            self.steps.push(step);
        }
    }
}
