//! What the archiver reports. It works at once, unless its key is wrong or the spec has a mistyped name.

use standby_core::Index;
use standby_operator_core::model::{ArchiveReport, ArchivedBase, Catalog};
use standby_operator_core::resources::backup::Task;

use super::changes::MISTYPED;
use crate::simulation::Sim;

/// The report of the archiver, if it runs. The failures have the words of `standby-node`.
pub fn report(sim: &Sim, has_wrong_key: bool) -> Option<ArchiveReport> {
    sim.backups.pods.get(&Task::Archive)?;
    let cluster = sim.operator.reconciler.spec().cluster()?;
    let store = &cluster.backups.archive.as_ref()?.store;
    let mut keys = store.encryption_secret.iter();
    let failure = if keys.any(|secret| secret.name == MISTYPED) {
        let message = "--encryption-dir: it needs one key, or a file \"current\" with the name of \
                       one of its keys []";
        Some(("InvalidConfiguration", message))
    } else if (store.credentials_secret.iter()).any(|secret| secret.name == MISTYPED) {
        let message = "the credentials lack AWS_ACCESS_KEY_ID; they have []. Give it in the \
                       credentials Secret, in --credentials-dir or in the environment, or use \
                       workload identity";
        Some(("InvalidConfiguration", message))
    } else if has_wrong_key {
        Some(("AccessDenied", "the key is wrong"))
    } else if store.url.contains(MISTYPED) {
        Some(("BucketNotFound", "<Error><Code>NoSuchBucket</Code></Error>"))
    } else {
        None
    };
    let wall = sim.operator.moment().wall;
    let catalog = failure.is_none().then(|| Catalog {
        archived: Index(sim.acknowledged.len() as u64),
        ranges: Vec::new(),
        predecessors: Vec::new(),
        bases: vec![ArchivedBase::default()],
        base_covers: wall,
        stored_bytes: 0,
    });
    Some(ArchiveReport {
        at: sim.now(),
        failure: failure.map(|(reason, message)| (reason.into(), message.into())),
        catalog,
        ..ArchiveReport::default()
    })
}
