//! The `backups` command.

use clap::Args;
use standby_archive::{Archive, Audit, Error, Result, Store, StoreOptions, rfc3339};
use standby_control::archive::ARCHIVE_NOT_FOUND;

use super::state::describe_mark;
use super::{block_on, start_logging};
use crate::logging::Logging;

/// The flags of `backups`.
#[derive(Debug, Args)]
#[group(id = "list")]
pub struct Options {
    #[command(flatten)]
    store: StoreOptions,
    #[command(flatten)]
    logging: Logging,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    start_logging(&options.logging, None, "backups")?;
    block_on(list(Store::open(&options.store)?))
}

async fn list(store: Store) -> Result<String> {
    let mut lines = Vec::new();
    let clusters = standby_archive::clusters(&store, None).await?;
    for (id, cluster) in clusters.intact {
        let archive = Archive::new(store.clone(), &id);
        let mut catalog = archive.catalog().await?;
        // A listing needs no keys, but checks those that are given.
        if archive.has_keys() {
            Audit::default().run(&archive, &mut catalog).await?;
        }
        let interface = cluster.interface.escape_debug();
        let bytes = catalog.bytes();
        let source = cluster.restored_from.as_ref();
        let source = source.map(|id| format!(", restored from {}", id.escape_debug()));
        let source = source.unwrap_or_default();
        lines.push(format!("cluster {id}: {interface}, {bytes} bytes{source}"));
        for range in catalog.ranges() {
            lines.push(format!("  restorable from {range}"));
            for base in catalog.bases().filter(|base| range.contains(base)) {
                let verified = base
                    .verified_ms
                    .map(|ms| format!(", verified {}", rfc3339(ms)));
                lines.push(format!(
                    "    base {}: {}, {}, {} bytes{}",
                    base.id,
                    rfc3339(base.unix_ms()),
                    describe_mark(&cluster.interface, base.manifest.mark),
                    base.manifest.bytes,
                    verified.unwrap_or_default()
                ));
                lines.extend(base.incompleteness().map(|error| format!("      {error}")));
            }
        }
        lines.extend(catalog.damage().map(|error| format!("  damaged: {error}")));
    }
    for (id, error) in clusters.damaged {
        lines.push(format!("cluster {id}:\n  damaged: {error}"));
    }
    if lines.is_empty() {
        return Err(Error::new(
            ARCHIVE_NOT_FOUND,
            format!("{store} holds no archive"),
        ));
    }
    Ok(lines.join("\n"))
}
