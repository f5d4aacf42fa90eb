//! The flags for `spec.zeo`.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::json;
use standby_api::{ZeoEncoding, ZeoOptions, ZeoPack, ZeoRecovery};

use super::InterfaceOptions;
use crate::spec::invalid::{Invalid, check_range};
use crate::spec::policy::parse_occurring;

const STORAGE_NAME_LENGTH: RangeInclusive<usize> = 1..=64;
const TRANSACTION_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(24);
const KEEP_DAYS_MAX: i64 = 36_500;

pub(super) fn validate(given: &ZeoOptions, errors: &mut Vec<Invalid>) -> InterfaceOptions {
    let defaults = flags(&ZeoOptions::default(), errors);
    let mut options = InterfaceOptions {
        flags: flags(given, errors),
        ..InterfaceOptions::default()
    };
    // Hashing the flags, not the spec's text, means that `5m` for `300s` restarts no pod.
    let is_changed = |flag: &&String| !defaults.contains(flag);
    let changed: Vec<&String> = options.flags.iter().filter(is_changed).collect();
    if !changed.is_empty() {
        options.hashed.insert("zeo", json!(changed));
    }
    options
}

/// An invalid field yields no flag, so that the node still starts, with its own default.
fn flags(given: &ZeoOptions, errors: &mut Vec<Invalid>) -> Vec<String> {
    let encoding = match given.encoding {
        ZeoEncoding::Pickle => "pickle",
        ZeoEncoding::Msgpack => "msgpack",
    };
    let recovery = match given.recovery {
        ZeoRecovery::Full => "full",
        ZeoRecovery::Fast => "fast",
    };
    let mut flags = vec![
        format!("--zeo-encoding={encoding}"),
        format!("--zeo-recovery={recovery}"),
        format!("--zeo-pack-gc={}", given.pack.garbage_collection),
    ];
    for flag in [
        storage_flag(&given.storage_name),
        timeout_flag(&given.transaction_timeout),
    ] {
        flags.extend(flag.map_err(|error| errors.push(error)));
    }
    if given.merge_btrees == Some(false) {
        flags.push("--zeo-merge-btrees=false".to_owned());
    }
    if given.pack.allow_dangling_references {
        flags.push("--zeo-pack-allow-dangling-references=true".to_owned());
    }
    flags.extend(schedule_flags(&given.pack, errors));
    flags
}

/// The allowed characters need no escaping in `ZConfig`, in a URI or in a container's arguments.
fn storage_flag(name: &str) -> Result<String, Invalid> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if STORAGE_NAME_LENGTH.contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(format!("--zeo-storage={name}"));
    }
    let problem = format!("must have 1 to 64 letters, digits or . _ -, was {name:?}");
    Err(Invalid::field("spec.zeo.storageName", problem))
}

/// The node takes whole seconds, so a fraction is rounded up.
fn timeout_flag(text: &str) -> Result<String, Invalid> {
    match standby_core::input::duration(text) {
        Ok(timeout) if TRANSACTION_TIMEOUT.contains(&timeout) => {
            let seconds = timeout.as_secs() + u64::from(timeout.subsec_nanos() > 0);
            Ok(format!("--zeo-transaction-timeout={seconds}s"))
        }
        _ => Err(Invalid::form(
            "spec.zeo.transactionTimeout",
            "a duration between 1s and 24h, such as 30s or 5m",
            text,
        )),
    }
}

/// Schedules nothing unless both fields are valid: a pack with another retention than the user
/// meant would delete history for good.
fn schedule_flags(pack: &ZeoPack, errors: &mut Vec<Invalid>) -> Vec<String> {
    let known_errors = errors.len();
    let field = "spec.zeo.pack.keepDays";
    let keep_days = check_range(errors, field, pack.keep_days.into(), 0, KEEP_DAYS_MAX);
    let Some(schedule) = &pack.schedule else {
        return Vec::new();
    };
    if let Err(error) = parse_occurring(schedule) {
        errors.push(Invalid::window("spec.zeo.pack", &error));
    }
    if errors.len() > known_errors {
        return Vec::new();
    }
    let fields: Vec<&str> = schedule.split_whitespace().collect();
    vec![
        format!("--zeo-pack-schedule={}", fields.join(" ")),
        format!("--zeo-pack-keep-days={keep_days}"),
    ]
}
