//! The `archives` command, which the plugin runs in an archiver's pod, because only that has access to
//! the store. The plugin knows which archives have a cluster here. One that is still written is left out,
//! because its cluster may be in another Kubernetes.

use clap::Args;
use standby_archive::{Archive, Error, Result, Store, StoreOptions, clusters, rfc3339};
use standby_core::lineage::Writer;
use standby_diagnosis::archives::Summary;

use super::block_on;
use crate::replication::unix_ms;

/// The flags of `archives`.
#[derive(Debug, Args)]
#[group(id = "archives")]
pub struct Options {
    /// Delete this archive instead.
    #[arg(long, value_name = "NAME/ID")]
    delete: Option<String>,
    #[command(flatten)]
    store: StoreOptions,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let store = Store::open(&options.store)?;
    match options.delete.as_ref().map(|path| path.split_once('/')) {
        None => block_on(list(store)),
        Some(Some((name, id))) => {
            block_on(Archive::new(store.below(name)?, id).remove(unix_ms()))?;
            Ok(format!("deleted {store}/{name}/{id}"))
        }
        Some(None) => Err(Error::configuration("--delete must be NAME/ID")),
    }
}

async fn list(parent: Store) -> Result<String> {
    let mut summaries = Vec::new();
    for name in parent.dirs().await? {
        let store = parent.below(&name)?;
        let found = match clusters(&store, None).await {
            Err(error) if error.is_unreadable() => continue,
            found => found?,
        };
        let intact = found
            .intact
            .into_iter()
            .map(|(id, record)| (id, Some(record)));
        for (cluster_id, record) in
            intact.chain(found.damaged.into_iter().map(|(id, _)| (id, None)))
        {
            let archive = Archive::new(store.clone(), &cluster_id);
            let catalog = archive.catalog().await?;
            let activity = archive.activity(record.as_ref(), &catalog).await?;
            if activity.writer(unix_ms()) != Writer::Stopped {
                continue;
            }
            let ranges = catalog.ranges();
            summaries.push(Summary {
                name: name.clone(),
                cluster_id,
                from: ranges.first().map(|range| rfc3339(range.from_ms)),
                until: ranges.last().map(|range| rfc3339(range.until_ms)),
                bytes: catalog.bytes(),
            });
        }
    }
    Ok(serde_json::to_string(&summaries).expect("plain structs serialize to JSON"))
}
