//! Sums the TCP counters of the last seconds for each peer, over all connections to it.
//!
//! A peer that is slow to acknowledge also causes retransmissions. Its kernel reports those as
//! duplicates (DSACK), so they are subtracted, and what remains was lost on the way to it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use standby_control::v1;

use super::tcp_info::Segments;
use super::window::{Lasted, push};
use crate::limits::PRESSURE_WINDOW;

/// A link is lossy if it loses one in this many segments.
const LOSSY_ONE_IN: u64 = 50;
/// A link is suspect if one in this many segments is lost, or arrives out of order.
const SUSPECT_ONE_IN: u64 = 200;
/// This many of the last readings show when loss begins and ends. Loss slows the writers, so the
/// traffic before it would outweigh it for the whole window, and one burst would count for as long.
const RECENT_READINGS: usize = 3;

#[derive(Debug, Default)]
struct Link {
    /// `None` for a reading without a connection.
    window: VecDeque<Option<Segments>>,
    lossy: Lasted,
}

impl Link {
    /// Sums one counter over the latest `readings`.
    fn sum(&self, readings: usize, count: fn(&Segments) -> u32) -> u64 {
        let latest = self.window.iter().rev().take(readings).flatten();
        latest.map(|segments| u64::from(count(segments))).sum()
    }

    fn total(&self, count: fn(&Segments) -> u32) -> u64 {
        self.sum(PRESSURE_WINDOW, count)
    }

    fn lost(&self, readings: usize) -> u64 {
        let retransmitted = self.sum(readings, |segments| segments.retransmitted);
        retransmitted.saturating_sub(self.sum(readings, |segments| segments.duplicates))
    }
}

/// Whether `count` is at least one in `one_in` of `total`. A single loss never is, however few segments
/// there were.
fn reaches(count: u64, total: u64, one_in: u64) -> bool {
    count > 1 && count * one_in >= total
}

#[derive(Debug, Default)]
pub(super) struct Links(BTreeMap<String, Link>);

impl Links {
    /// Takes what each connection has counted in the last `elapsed`, with the name of its peer.
    pub fn record(
        &mut self,
        readings: Vec<(String, Segments)>,
        elapsed: Duration,
    ) -> Vec<v1::LinkLoss> {
        let mut sums = BTreeMap::<_, Segments>::new();
        for (peer, segments) in readings {
            self.0.entry(peer.clone()).or_default();
            let sum = sums.entry(peer).or_default();
            *sum = sum.plus(segments);
        }
        self.0.retain(|peer, link| {
            push(&mut link.window, sums.get(peer).copied());
            link.window.iter().any(Option::is_some)
        });
        let report = |(peer, link): (&String, &mut Link)| {
            let sent = link.total(|segments| segments.sent);
            let lost = link.lost(PRESSURE_WINDOW);
            let sent_recently = link.sum(RECENT_READINGS, |segments| segments.sent);
            let lost_recently = link.lost(RECENT_READINGS);
            let is_lossy = reaches(lost, sent, LOSSY_ONE_IN)
                || reaches(lost_recently, sent_recently, LOSSY_ONE_IN);
            if !is_lossy || lost_recently > 0 {
                link.lossy.record(is_lossy, elapsed);
            }
            v1::LinkLoss {
                peer: peer.clone(),
                sent,
                lost,
                lossy_for_us: link.lossy.micros(),
            }
        };
        self.0.iter_mut().map(report).collect()
    }

    /// Whether the link to `peer` shows signs of loss in either direction. The only sign of an incoming
    /// segment that was lost is that later ones arrive before it.
    pub fn suspects(&self, peer: &str) -> bool {
        self.0.get(peer).is_some_and(|link| {
            let sent = link.total(|segments| segments.sent);
            let received = link.total(|segments| segments.received);
            let out_of_order = link.total(|segments| segments.out_of_order);
            reaches(link.lost(PRESSURE_WINDOW), sent, SUSPECT_ONE_IN)
                || reaches(out_of_order, received, SUSPECT_ONE_IN)
        })
    }
}
