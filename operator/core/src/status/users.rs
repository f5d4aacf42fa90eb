//! Reports the declared users, and those that are not in effect.

use standby_api::UserStatus;
use standby_api::reasons::ConditionReason as Reason;

use super::inputs::Inputs;
use super::problem::Aspect::{Readiness, Spec};
use super::problem::Problem;
use crate::rules::users::{applied_users, may_grant, reporter};
use crate::spec::users::UserSecret;

/// The schema's limit for `overlapsWith`.
const OVERLAPS_MAX: usize = 8;

pub(super) fn rows(inputs: Inputs<'_>) -> Vec<UserStatus> {
    let desired = &inputs.observation.cluster.desired;
    let (Some(users), Some(declarations)) = (&desired.users, &desired.declarations) else {
        return Vec::new();
    };
    let overlaps = users.overlaps();
    let row = |secret: &UserSecret| {
        let user = secret.user.as_str();
        let pairs = overlaps.range((user, "")..);
        let pairs = pairs.take_while(|(first, _)| *first == user);
        let others = pairs.map(|(_, other)| (*other).to_owned());
        UserStatus {
            name: user.to_owned(),
            secret_name: secret.name.clone(),
            secret_ready: is_ready(inputs, secret),
            overlaps_with: others.take(OVERLAPS_MAX).collect(),
        }
    };
    // An invalid spec has already removed the others.
    let is_declared = |secret: &&UserSecret| declarations.users.contains_key(&secret.user);
    users.secrets.iter().filter(is_declared).map(row).collect()
}

/// Whether the Secret holds its user's valid credential. Until a new leader has read it, the last status stands.
fn is_ready(inputs: Inputs<'_>, secret: &UserSecret) -> bool {
    let access = &inputs.tracker.access;
    let (Some(ledger), Some(secrets)) = (access.ledger(), &access.secrets) else {
        return inputs.previous.is_some_and(|status| {
            let mut rows = status.users.iter();
            let row = rows.find(|row| row.secret_name == secret.name);
            // Neither 0.10.0 nor an older CRD keeps these rows.
            let is_same_spec =
                status.observed_generation == Some(inputs.observation.cluster.generation);
            row.map_or(is_same_spec, |row| row.secret_ready)
        });
    };
    let held = secrets.get(&secret.name);
    held.is_some_and(|held| ledger.credentials.has(&secret.user, *held))
}

/// What keeps the users from being as declared, most urgent first.
pub(super) fn problems(inputs: Inputs<'_>) -> impl Iterator<Item = Problem> {
    let observation = inputs.observation;
    let difference = may_grant(observation).then(|| difference(inputs));
    let all = [
        difference.flatten(),
        old_image(inputs),
        missing_secrets(inputs),
    ];
    all.into_iter().flatten()
}

/// `Ready` waits for the Secrets, because applications start on it. A replica cluster does not wait for
/// users that its home lacks.
fn missing_secrets(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let users = observation.cluster.desired.users.as_ref()?;
    let is_due = !observation.cluster.sites.is_replica() || applied_users(observation).is_some();
    let missing = users
        .secrets
        .iter()
        .filter(|secret| !is_ready(inputs, secret));
    let names = Vec::from_iter(missing.map(|secret| secret.name.as_str()));
    (may_grant(observation) && is_due && !names.is_empty()).then(|| {
        let message = format!("waiting for the users' Secrets {}", names.join(", "));
        Readiness.problem(Reason::AwaitingUserSecrets, message)
    })
}

/// A node of 0.10.0 takes any certificate with the name of a user, and takes nothing away during a pause. Only
/// a request to replace a certificate shows that one has leaked, so only that affects `Ready`.
fn old_image(inputs: Inputs<'_>) -> Option<Problem> {
    let ledger = inputs.tracker.access.ledger();
    let ledger = ledger.filter(|ledger| ledger.has_withdrawn)?;
    let mut nodes = inputs.observation.all_nodes();
    let (name, _) = nodes.find(|(_, facts)| {
        let users = facts
            .live()
            .and_then(|report| report.storage.users.as_ref());
        users.is_some_and(|users| !users.checks_credentials)
    })?;
    let problem = if ledger.rotations.is_empty() {
        let message =
            format!("update {name}, whose image does not refuse all withdrawn certificates");
        Spec.problem(Reason::UsersNotApplied, message)
    } else {
        let message = format!("{name} still accepts replaced certificates: its image is too old");
        Readiness.problem(Reason::UsersNotApplied, message)
    };
    Some(problem.with_remedy("wait for the rolling update, or update spec.image"))
}

/// A list that is on its way is only pending, so that an edit of permissions leaves the cluster `Ready`.
fn difference(inputs: Inputs<'_>) -> Option<Problem> {
    let observation = inputs.observation;
    let desired = &observation.cluster.desired;
    let id = desired.users.as_ref()?.id;
    let is_replica = observation.cluster.sites.is_replica();
    let node = reporter(observation)?;
    let name = &node.node.name;
    let fails = |cause: &str| {
        let message = format!("{name} cannot apply spec.etcd.users: {cause}");
        Readiness.problem(Reason::UsersNotApplied, message)
    };
    let pending = Spec.problem(Reason::Progressing, "apply spec.etcd.users");
    Some(match &node.storage.users {
        None => {
            fails("its image is too old").with_remedy("update spec.image, or remove that field")
        }
        Some(report) if report.applied == id => return None,
        Some(report) if let Some(cause) = &report.failure => fails(cause),
        Some(_) if desired.users_to_apply().is_none() => {
            pending.with_remedy("waiting until every pod has tls.client: Mutual")
        }
        Some(_) if is_replica => pending.with_remedy(
            "a replica cluster has its home's users until it is promoted: give both the same list",
        ),
        Some(_) => pending,
    })
}
