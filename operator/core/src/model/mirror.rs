//! What the operator exchanges with the pod that follows another etcd.

use standby_api::migration::MirrorStatus;
use standby_core::Micros;

/// The mirror's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorConfig {
    /// The name and IP address of each node that may be primary, the primary first.
    pub targets: Vec<(String, String)>,
    /// What to achieve.
    pub goal: MirrorGoal,
    /// The token of the request, or empty.
    pub token: String,
    /// Whether `Finish` may open the cluster while the source still answers.
    pub leave_source_running: bool,
}

/// What a mirror works toward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorGoal {
    /// Follow the source. This undoes an unfinished cutover.
    Follow,
    /// The same, and run the checks of a cutover once.
    Check,
    /// Run the checks, make the source refuse writes, and copy the rest.
    Freeze,
    /// Like `Freeze`, and then open the cluster to clients.
    Finish,
    /// Like `Follow`, but keep a completed freeze for as long as the source does not answer.
    Cancel,
    /// Open the cluster in any phase, without the source.
    Force,
}

/// One report from the mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorReport {
    /// When the report arrived.
    pub at: Micros,
    /// Its phase and progress.
    pub status: MirrorStatus,
    /// Why it is stuck: a reason in `CamelCase`, and a sentence.
    pub failure: Option<(String, String)>,
    /// The result of a configuration, which may be an earlier one.
    pub answer: Option<MirrorAnswer>,
}

impl MirrorReport {
    /// Whether this report should start a reconcile pass. Progress alone waits for the next poll.
    #[must_use]
    pub fn differs_significantly(&self, previous: &Self) -> bool {
        fn summary(report: &MirrorReport) -> impl PartialEq {
            let failure = report.failure.as_ref().map(|(reason, _)| reason);
            (report.status.phase, failure, &report.answer)
        }
        summary(self) != summary(previous)
    }
}

/// The result of a [`MirrorConfig`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorAnswer {
    /// The configuration's goal.
    pub goal: MirrorGoal,
    /// The configuration's token.
    pub token: String,
    /// The cause of a failure, in `CamelCase`.
    pub failure: Option<String>,
    /// What was done, or why it failed.
    pub message: String,
}
