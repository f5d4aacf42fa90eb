//! Slows down a peer that floods its stream, which would otherwise delay the heartbeats of every cluster.

use prost::Message as _;
use standby_control::v1;
use tokio::time::{Instant, sleep_until};

use crate::clock::ms;
use crate::limits::{REPORT_BURST_MS, REPORT_BYTES_PER_MS, REPORT_CHARGE_MS};

/// Limits the rate of one stream's reports. Each report is charged an amount of time, and the stream
/// pauses while its charges are too far ahead of the clock.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    charged_until: Option<Instant>,
}

impl Pacing {
    /// Charges for `report`, and waits if the stream has used up its burst.
    pub(super) async fn charge(&mut self, report: &v1::Report) {
        let now = Instant::now();
        let for_size =
            u64::try_from(report.encoded_len() / REPORT_BYTES_PER_MS).unwrap_or(u64::MAX);
        let charged_until =
            self.charged_until.unwrap_or(now).max(now) + ms(REPORT_CHARGE_MS + for_size);
        self.charged_until = Some(charged_until);
        if charged_until > now + ms(REPORT_BURST_MS) {
            sleep_until(charged_until - ms(REPORT_BURST_MS)).await;
        }
    }
}
