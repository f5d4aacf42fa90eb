//! Validates `spec.scrub`.

use std::ops::RangeInclusive;

use standby_api::Scrub;

use super::invalid::{Invalid, or_error};
use super::quantity;

const INTERVAL_SECONDS: RangeInclusive<u64> = 60..=8_760 * 3_600;
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// How often and how fast nodes verify their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubSettings {
    /// Zero means only on request.
    pub interval_seconds: u64,
    /// Zero means the node's default.
    pub bytes_per_second: u64,
}

pub(super) fn validate(scrub: &Scrub, errors: &mut Vec<Invalid>) -> ScrubSettings {
    let given = &scrub.interval;
    let seconds = (standby_core::input::duration(given).ok())
        .map(|interval| interval.as_secs())
        .filter(|seconds| INTERVAL_SECONDS.contains(seconds));
    let field = "spec.scrub.interval";
    let expected = "a duration from 1m to 8760h";
    let seconds = or_error(seconds, field, expected, given, errors);

    let given = &scrub.bytes_per_second;
    let rate = quantity::whole(given).filter(|rate| *rate >= BYTES_PER_SECOND_MIN);
    let field = "spec.scrub.bytesPerSecond";
    let expected = "a quantity of at least 64Ki";
    ScrubSettings {
        interval_seconds: seconds.filter(|_| scrub.enabled).unwrap_or_default(),
        bytes_per_second: or_error(rate, field, expected, &given.0, errors).unwrap_or_default(),
    }
}
