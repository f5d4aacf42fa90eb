//! The flags for `spec.etcd`.

use serde_json::json;
use standby_api::StandbyClusterSpec;

use super::InterfaceOptions;
use crate::spec::invalid::{Invalid, check_range};

pub(super) fn validate(
    spec: &StandbyClusterSpec,
    size_bytes: u64,
    errors: &mut Vec<Invalid>,
) -> InterfaceOptions {
    let field = "spec.etcd.autoCompactionRetentionMs";
    let retention_ms = spec
        .etcd
        .auto_compaction_retention_ms
        .map(|given| match given {
            0 => 0,
            given => check_range(errors, field, given, 60_000, 2_678_400_000),
        });
    let quota = spec.etcd.quota_backend_bytes.and_then(|given| {
        let fits = |bytes: &u64| (1..size_bytes).contains(bytes);
        let bytes = u64::try_from(given).ok().filter(fits);
        if bytes.is_none() {
            let size = spec.storage.size.0.clone();
            errors.push(Invalid::Quota { size, given });
        }
        bytes
    });
    let mut options = InterfaceOptions::default();
    // The default quota follows the actual disk size. Changing `storage.size` then restarts no pod,
    // and a volume that cannot be expanded keeps a quota that fits it.
    let value = quota.map_or_else(|| "half-disk".to_owned(), |bytes| bytes.to_string());
    options.flags.push(format!("--quota-backend-bytes={value}"));
    options.hashed.insert("quota", json!(quota));
    if let Some(retention_ms) = retention_ms {
        let flag = format!("--auto-compaction-retention-ms={retention_ms}");
        options.optional_flags.push(flag);
        options.hashed.insert("autoCompaction", json!(retention_ms));
    }
    options
}
