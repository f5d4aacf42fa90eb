//! Transaction IDs as times, in the format of `persistent.TimeStamp`.
//!
//! The upper half counts minutes since 1900 in a calendar whose months all have 31 days. The lower
//! half is the fraction of the minute.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

use crate::Tid;

const TICK_SECONDS: f64 = 60.0 / 4_294_967_296.0;
const MONTH_MINUTES: i64 = 31 * 24 * 60;

impl Tid {
    /// The ID for a Unix time. Times outside the years 1900 to 9917 saturate; NaN gives zero.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "they saturate"
    )]
    pub fn from_unix(seconds: f64) -> Self {
        let out_of_range = if seconds > 0.0 { Self::MAX } else { Self::ZERO };
        let time = Timestamp::from_second(seconds.floor() as i64).ok();
        let Some(time) = time.filter(|_| !seconds.is_nan()) else {
            return out_of_range;
        };
        let time = Offset::UTC.to_datetime(time);
        let months = (i64::from(time.year()) - 1900) * 12 + i64::from(time.month()) - 1;
        let hours = (i64::from(time.day()) - 1) * 24 + i64::from(time.hour());
        let minutes = months * MONTH_MINUTES + hours * 60 + i64::from(time.minute());
        let ticks = (seconds.rem_euclid(60.0) / TICK_SECONDS) as u32;
        u32::try_from(minutes).map_or(out_of_range, |minutes| {
            Self(u64::from(minutes) << 32 | u64::from(ticks))
        })
    }

    /// The Unix time of this ID.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        reason = "in range"
    )]
    pub fn to_unix(self) -> f64 {
        let minutes = i64::from((self.0 >> 32) as u32);
        let months = minutes / MONTH_MINUTES;
        let month_start = Date::new((1900 + months / 12) as i16, (months % 12 + 1) as i8, 1)
            .and_then(|date| Offset::UTC.to_timestamp(date.into()))
            .map_or(0, Timestamp::as_second);
        (month_start + minutes % MONTH_MINUTES * 60) as f64
            + f64::from(self.0 as u32) * TICK_SECONDS
    }

    /// The ID of the commit after this one. It follows the clock unless the clock is behind.
    #[must_use]
    pub fn next_at(self, unix_now: f64) -> Self {
        Self::from_unix(unix_now).max(self.next())
    }
}
