//! Times an outage, and remembers the last sign that it is coming to an end.
//!
//! An *outage* lasts while a cluster that should take writes takes none, through any number of epochs
//! and causes. *Progress* is a figure that moves toward its end, such as the bytes of a resync. Work that
//! can be repeated forever is no progress, or a loop of failures would look like a repair.

use std::collections::BTreeMap;

use standby_api::StandbyClusterStatus;
use standby_api::reasons::{BackupReason, Phase};
use standby_core::{Index, Micros, NodeId};

use crate::limits;
use crate::model::{Aspect, Moment, NodeReport};

/// The outage in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outage {
    since: Micros,
    /// How long it had lasted under earlier leaders.
    inherited: Micros,
    /// When the last progress was seen, and what it was.
    progress: Option<(Micros, String)>,
    /// The start of a pod that shows no error. It delays the verdict, but does not reset the clock.
    pub(crate) start: Option<String>,
    catching_up: BTreeMap<NodeId, CatchUp>,
    /// The hash of the spec that makes room, and the fewest pods that have lacked it.
    update: Option<(String, usize)>,
}

/// How far a node has come during the outage.
#[derive(Clone, Debug, PartialEq, Eq)]
struct CatchUp {
    /// The highest applied index.
    applied: Index,
    /// The counter of the node's current process, and its growth over all processes.
    received_bytes: u64,
    total_bytes: u64,
}

impl Outage {
    pub(crate) fn new(since: Micros) -> Self {
        Self {
            since,
            ..Self::default()
        }
    }

    /// The outage that the previous leader reported, if there was one.
    pub(super) fn restore(status: &StandbyClusterStatus, moment: Moment) -> Option<Self> {
        let unavailable = Aspect::Writes.condition(status)?;
        let intended = [Phase::Hibernating, Phase::Hibernated, Phase::Replica];
        if unavailable.status != "False"
            || intended
                .into_iter()
                .any(|phase| Aspect::Writes.had(phase, status))
            || Aspect::Writes.had(BackupReason::Mirroring, status)
        {
            return None;
        }
        let ago = moment
            .wall
            .duration_since(unavailable.last_transition_time.0);
        let mut inherited_ms = u64::try_from(ago.as_millis()).unwrap_or(0);
        // The outage may be advancing or over, and this leader needs a moment to see that.
        if (Aspect::Stall.condition(status)).is_none_or(|stalled| stalled.status != "True") {
            inherited_ms = inherited_ms.min(limits::OUTAGE_IDLE_MS - limits::TRIAL_OUTAGE_MS);
        }
        Some(Self {
            inherited: Micros::from_millis(inherited_ms),
            ..Self::new(moment.now)
        })
    }

    pub(crate) fn duration(&self, now: Micros) -> Micros {
        now.since(self.since).plus(self.inherited)
    }

    /// How long there has been no progress.
    pub(crate) fn idle(&self, now: Micros) -> Micros {
        let progress = self.progress.as_ref();
        progress.map_or(self.duration(now), |(at, _)| now.since(*at))
    }

    /// Describes what is advancing, if anything is.
    pub(crate) fn recent_progress(&self, now: Micros) -> Option<&str> {
        let recent = self.progress.as_ref().filter(|_| !self.is_overdue(now));
        recent
            .map(|(_, what)| what)
            .or(self.start.as_ref())
            .map(String::as_str)
    }

    /// Whether only manual intervention or the return of a node will end the outage.
    pub(crate) fn is_stalled(&self, now: Micros) -> bool {
        self.is_overdue(now) && self.start.is_none()
    }

    fn is_overdue(&self, now: Micros) -> bool {
        self.idle(now) >= Micros::from_millis(limits::OUTAGE_IDLE_MS)
    }

    pub(crate) fn note_progress(&mut self, what: String, now: Micros) {
        self.progress = Some((now, what));
    }

    /// Compares the report of a node that is catching up with its earlier ones.
    pub(crate) fn note_catch_up(&mut self, report: &NodeReport, what: String, now: Micros) {
        let known = self.catching_up.entry(report.node.clone());
        let known = known.or_insert(CatchUp {
            applied: report.applied,
            received_bytes: report.received_bytes,
            total_bytes: 0,
        });
        let received = report.received_bytes.saturating_sub(known.received_bytes);
        let total = known.total_bytes.saturating_add(received);
        // Heartbeats add a few bytes. A node that has received its volume twice keeps starting over.
        let is_receiving =
            total >> 20 > known.total_bytes >> 20 && total / 2 <= report.disk_total_bytes;
        if is_receiving || report.applied > known.applied {
            self.progress = Some((now, what));
        }
        known.applied = known.applied.max(report.applied);
        (known.received_bytes, known.total_bytes) = (report.received_bytes, total);
    }

    /// Notes that `left` pods still lack the spec `built_from`, which gives a full store more space.
    pub(crate) fn note_update(&mut self, built_from: &str, left: usize, now: Micros) {
        let known = self.update.as_ref();
        if known.is_none_or(|(known, fewest)| known != built_from || left < *fewest) {
            self.update = Some((built_from.to_owned(), left));
            self.note_progress("the update that makes room is under way".to_owned(), now);
        }
    }
}
