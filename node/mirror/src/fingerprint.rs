//! Identifies what a running etcd holds, so that a later write shows.

use standby_archive::Result;
use standby_control::mirror::SOURCE_UNSUPPORTED;
use standby_core::lineage::SOURCE_FROZEN;

use crate::connection::unless;
use crate::options::SourceOptions;
use crate::source::Source;

/// The fingerprint of `source` at `revision`.
pub(crate) fn at_revision(source: &Source, revision: i64) -> String {
    standby_archive::fingerprint(&format!("etcd {:x} {revision}", source.cluster_id))
}

/// The fingerprint that a copy of the source would have now, or [`SOURCE_FROZEN`].
pub async fn fingerprint(options: &SourceOptions) -> Result<String> {
    let source = Source::connect(options, None).await?;
    // kine has no alarms.
    let alarms = unless(SOURCE_UNSUPPORTED, source.alarms().await)?;
    if alarms.is_some_and(|alarms| !alarms.is_empty()) {
        return Ok(SOURCE_FROZEN.to_owned());
    }
    Ok(at_revision(&source, source.revision().await?))
}
