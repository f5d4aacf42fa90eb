//! The flags for `spec.etcd`. Values are hashed as numbers, so that rewriting one in another form
//! restarts no pod. An invalid field yields no flag, so that the node still starts.

use std::ops::RangeInclusive;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::json;
use standby_api::EtcdOptions;

use super::InterfaceOptions;
use crate::spec::invalid::{Invalid, check_range, or_error};
use crate::spec::quantity;
use crate::spec::validated::ValidatedStorage;

const QUOTA_BYTES: RangeInclusive<u64> = (16 << 20)..=(1 << 40);
const REQUEST_BYTES: RangeInclusive<u64> = (1 << 10)..=(16 << 20);
const RETENTION_MS: RangeInclusive<i64> = 60_000..=2_678_400_000;
const REVISIONS: RangeInclusive<i64> = 1..=1_000_000_000;
const TXN_OPS: RangeInclusive<i64> = 1..=1_000_000;

pub(super) fn validate(
    etcd: &EtcdOptions,
    storage: Option<&ValidatedStorage>,
    errors: &mut Vec<Invalid>,
) -> InterfaceOptions {
    let size_bytes = storage.map_or(u64::MAX, |storage| storage.size_bytes);
    let mut options = InterfaceOptions::default();
    let quota = quota(etcd, storage, errors);
    // The default quota follows the actual disk size. Changing `storage.size` then restarts no pod,
    // and a volume that cannot be expanded keeps a quota that fits it.
    let value = quota.map_or_else(|| "half-disk".to_owned(), |bytes| bytes.to_string());
    options.flags.push(format!("--quota-backend-bytes={value}"));
    options.hashed.insert("quota", json!(quota));
    options.quota_bytes = quota;

    let (retention_ms, revisions) = compaction(etcd, errors);
    if revisions.is_some() {
        let flag = "--auto-compaction-mode=revision".to_owned();
        options.optional_flags.push(flag);
    }
    let request_bytes = etcd.max_request_size.as_ref().and_then(|given| {
        let field = "spec.etcd.maxRequestSize";
        let expected = "a quantity from 1Ki to 16Mi";
        let bytes = size(given).filter(|bytes| REQUEST_BYTES.contains(bytes));
        or_error(bytes, field, expected, given, errors)
    });
    let txn_ops = etcd.max_txn_ops;
    let txn_ops = txn_ops.and_then(|given| within("spec.etcd.maxTxnOps", given, &TXN_OPS, errors));
    let store_bytes = quota.unwrap_or_else(|| default_quota(size_bytes));
    let tenant_bytes = tenant_quota(etcd, store_bytes, retention_ms, errors);
    options.tenant_quota_bytes = tenant_bytes;
    for (key, flag, value) in [
        (
            "autoCompaction",
            "auto-compaction-retention-ms",
            retention_ms,
        ),
        ("revisions", "auto-compaction-retention", revisions),
        ("requestBytes", "max-request-bytes", request_bytes),
        ("txnOps", "max-txn-ops", txn_ops),
        ("tenantQuota", "tenant-quota-bytes", tenant_bytes),
    ] {
        if let Some(value) = value {
            options.optional_flags.push(format!("--{flag}={value}"));
            options.hashed.insert(key, json!(value));
        }
    }
    if let Some(auth) = &etcd.auth {
        let secret = &auth.root_password_secret;
        options.hashed.insert("rootPassword", json!(secret));
        options.root_password = Some(secret.clone());
    }
    options
}

fn quota(
    etcd: &EtcdOptions,
    storage: Option<&ValidatedStorage>,
    errors: &mut Vec<Invalid>,
) -> Option<u64> {
    let fits =
        |bytes: &u64| *bytes > 0 && storage.is_none_or(|storage| *bytes < storage.size_bytes);
    if let Some(given) = etcd.quota_backend_bytes {
        if etcd.quota.is_some() {
            let problem = "must set only one of quota and quotaBackendBytes";
            errors.push(Invalid::field("spec.etcd", problem));
        }
        let bytes = u64::try_from(given).ok().filter(fits);
        if bytes.is_none() {
            let size = &storage?.size.0;
            let problem = format!("must be less than spec.storage.size ({size}), was {given}");
            errors.push(Invalid::field("spec.etcd.quotaBackendBytes", problem));
        }
        return bytes;
    }
    let given = etcd.quota.as_ref()?;
    let bytes = size(given).filter(|bytes| QUOTA_BYTES.contains(bytes) && fits(bytes));
    let expected = "a quantity from 16Mi to 1Ti that is less than storage.size";
    or_error(bytes, "spec.etcd.quota", expected, given, errors)
}

/// The quota that a node derives from a volume of `size_bytes`.
pub(crate) fn default_quota(size_bytes: u64) -> u64 {
    (size_bytes.saturating_sub(528 << 20) / 2).min(2 << 30)
}

/// A full tenant needs headroom to clean up, so its quota must leave much of the store free.
fn tenant_quota(
    etcd: &EtcdOptions,
    store_bytes: u64,
    retention_ms: Option<u64>,
    errors: &mut Vec<Invalid>,
) -> Option<u64> {
    let given = etcd.tenant_quota.as_ref()?;
    let field = "spec.etcd.tenantQuota";
    if retention_ms.is_none_or(|ms| ms == 0) {
        let problem =
            "needs an etcd.autoCompactionRetention above 0s, which frees what tenants delete";
        errors.push(Invalid::field(field, problem));
        return None;
    }
    let bytes = size(given).filter(|bytes| (1 << 20..=store_bytes / 2).contains(bytes));
    or_error(
        bytes,
        field,
        "a quantity from 1Mi to half of the store's quota",
        given,
        errors,
    )
}

pub(in crate::spec) fn leaves_compaction_to_clients(etcd: &EtcdOptions) -> bool {
    compaction(etcd, &mut Vec::new()).0 == Some(0)
}

/// The history to keep, in milliseconds or in revisions.
fn compaction(etcd: &EtcdOptions, errors: &mut Vec<Invalid>) -> (Option<u64>, Option<u64>) {
    match (
        &etcd.auto_compaction_retention,
        etcd.auto_compaction_retention_ms,
        etcd.auto_compaction_revisions,
    ) {
        (None, None, None) => (None, None),
        (None, Some(0), None) => (Some(0), None),
        (None, Some(given), None) => {
            let field = "spec.etcd.autoCompactionRetentionMs";
            (within(field, given, &RETENTION_MS, errors), None)
        }
        (Some(given), None, None) => {
            let field = "spec.etcd.autoCompactionRetention";
            let expected = "0s, or a duration from 1m to 744h";
            (
                or_error(retention_ms(given), field, expected, given, errors),
                None,
            )
        }
        (None, None, Some(given)) => {
            let field = "spec.etcd.autoCompactionRevisions";
            (None, within(field, given, &REVISIONS, errors))
        }
        _ => {
            let problem = "must set only one of autoCompactionRetention, \
                           autoCompactionRetentionMs and autoCompactionRevisions";
            errors.push(Invalid::field("spec.etcd", problem));
            (None, None)
        }
    }
}

fn retention_ms(text: &str) -> Option<u64> {
    let duration = standby_core::input::duration(text).ok()?;
    let millis = i64::try_from(duration.as_millis()).ok()?;
    (duration.is_zero() || RETENTION_MS.contains(&millis)).then_some(millis.unsigned_abs())
}

fn size(text: &str) -> Option<u64> {
    quantity::whole(&Quantity(text.to_owned()))
}

fn within(
    field: &'static str,
    given: i64,
    range: &RangeInclusive<i64>,
    errors: &mut Vec<Invalid>,
) -> Option<u64> {
    let value = check_range(errors, field, given, *range.start(), *range.end());
    range.contains(&given).then_some(value)
}
