//! What the mirror shares with the operator's sessions: its configuration and its report.

use std::path::PathBuf;
use std::time::Instant;

use parking_lot::Mutex;
use standby_control::v1::{MirrorConfig, MirrorGoal, MirrorPhase, MirrorReport};
use tokio::sync::watch;

use crate::limits::{ADDRESSES_MAX, REQUEST_BYTES_MAX};
use crate::options::SourceOptions;
use crate::plan::wants_cutover;

/// Follows the source, and cuts over on request. All progress is stored in the cluster.
pub struct Mirror {
    pub(crate) options: SourceOptions,
    /// The file with the CA that issues the nodes' certificates, if they use TLS.
    pub(crate) cluster_ca: Option<PathBuf>,
    pub(crate) config: watch::Sender<Option<MirrorConfig>>,
    report: watch::Sender<MirrorReport>,
    /// The cluster has all writes that the source had at this time.
    pub(crate) current_at: Mutex<Instant>,
}

pub(crate) fn elapsed_ms(since: Instant) -> u64 {
    since.elapsed().as_millis().try_into().unwrap_or(u64::MAX)
}

impl Mirror {
    /// A mirror that waits for its configuration.
    #[must_use]
    pub fn new(options: SourceOptions, cluster_ca: Option<PathBuf>) -> Self {
        Self {
            options,
            cluster_ca,
            config: watch::Sender::default(),
            report: watch::Sender::default(),
            current_at: Instant::now().into(),
        }
    }

    /// Takes the operator's configuration, or says why it is refused.
    pub fn configure(&self, mut config: MirrorConfig) -> Result<(), &'static str> {
        config.targets.retain(|node| !node.address.is_empty());
        if config.targets.len() > ADDRESSES_MAX {
            return Err("there are too many targets");
        } else if MirrorGoal::try_from(config.goal).is_err() {
            return Err("this version does not know the goal");
        } else if config.request.len() > REQUEST_BYTES_MAX
            || (wants_cutover(&config) && config.request.is_empty())
        {
            return Err("the request's token is empty or too long");
        }
        self.config
            .send_if_modified(|current| current.replace(config) != *current);
        Ok(())
    }

    /// The current report.
    #[must_use]
    pub fn report(&self) -> MirrorReport {
        use MirrorPhase::{Finished, Freezing, Frozen, Thawing};
        let mut report = self.report.borrow().clone();
        let config = self.config.borrow().clone().unwrap_or_default();
        report
            .answer
            .take_if(|answer| (answer.goal, &answer.request) != (config.goal, &config.request));
        if !matches!(report.phase(), Frozen | Finished) {
            report.lag_ms = elapsed_ms(*self.current_at.lock());
        }
        if matches!(report.phase(), Freezing | Frozen | Thawing) {
            report.thaw_command = self.options.thaw_command();
        }
        report
    }

    /// Notified when the phase, the answer or the failure's reason changes.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<MirrorReport> {
        self.report.subscribe()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut MirrorReport)) {
        let essence = |report: &MirrorReport| {
            (
                report.phase,
                report.answer.clone(),
                report.failure_reason.clone(),
            )
        };
        self.report.send_if_modified(|report| {
            let before = essence(report);
            change(report);
            let is_news = essence(report) != before;
            if is_news {
                let answer = report.answer.as_ref().map(|answer| answer.message.as_str());
                let failure = Some(report.failure_message.as_str()).filter(|message| !message.is_empty());
                tracing::info!(phase = ?report.phase(), answer, failure, "the mirror's state changed");
            }
            is_news
        });
    }
}
