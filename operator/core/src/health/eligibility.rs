//! Whether a node's own state allows it to lead. Each caller lists the obstacles that matter in its
//! case.

use standby_core::ClusterId;

use super::disk;
use crate::model::{NodeReport, Observation};

/// A condition that can keep a reachable node from becoming primary, or from becoming the standby
/// that would succeed it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle<'a> {
    /// The administrator has fenced the node.
    Fenced,
    /// The node refuses to take part, for any reason.
    Refuses,
    /// The node refuses its own volume. Unlike `Refuses`, this admits a node that only refuses the
    /// current view or primary (V11).
    RefusesOwnVolume,
    /// The node's disk is hung.
    DiskHung,
    /// The node's process is shutting down.
    ShuttingDown,
    /// The node's volume does not belong to this cluster.
    NotMemberOf(&'a ClusterId),
    /// The node's build lacks the cluster's format level. It counts in every case.
    UnsupportedImage,
}

impl Obstacle<'_> {
    fn applies(self, observation: &Observation, report: &NodeReport) -> bool {
        match self {
            Self::Fenced => observation.is_fenced(&report.node.name),
            Self::Refuses => report.refuses(),
            Self::RefusesOwnVolume => report.refuses_own_volume(),
            Self::DiskHung => disk::is_hung(observation, report),
            Self::ShuttingDown => report.wants_switchover,
            Self::NotMemberOf(cluster) => report.cluster_id != *cluster,
            Self::UnsupportedImage => !report.supports_level(observation.level()),
        }
    }

    /// Describes the obstacle in a sentence about `subject`, which is a node name or "it".
    pub(crate) fn describe(self, subject: &str, report: &NodeReport) -> String {
        match self {
            Self::Fenced => format!("{subject} is fenced"),
            Self::Refuses | Self::RefusesOwnVolume => {
                format!("{subject} refuses: {}", report.refusal)
            }
            Self::DiskHung => format!("{subject} has a hung disk"),
            Self::ShuttingDown => format!("{subject} is shutting down"),
            Self::NotMemberOf(_) => format!("{subject} belongs to another cluster"),
            Self::UnsupportedImage => {
                format!("{subject} runs an image that is too old for this cluster")
            }
        }
    }
}

/// The first of `obstacles` that applies to the reporting node.
pub(crate) fn first_obstacle<'a>(
    observation: &Observation,
    report: &NodeReport,
    obstacles: &[Obstacle<'a>],
) -> Option<Obstacle<'a>> {
    obstacles
        .iter()
        .copied()
        .chain([Obstacle::UnsupportedImage])
        .find(|obstacle| obstacle.applies(observation, report))
}

/// Whether none of `obstacles` applies to the reporting node.
pub(crate) fn could_lead(
    observation: &Observation,
    report: &NodeReport,
    obstacles: &[Obstacle<'_>],
) -> bool {
    first_obstacle(observation, report, obstacles).is_none()
}
