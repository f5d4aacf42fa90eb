//! What a node's build supports, as listed in its reports and handshakes.

use standby_control::features;
use standby_interface::LEVEL_MAX;
use standby_store::volume::FIRST_LEVEL;

/// A node's optional features and its highest format level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Names from [`features`], and any that only a newer build knows.
    pub features: Vec<String>,
    /// The highest format level that the node can read.
    pub level_max: u32,
}

/// The capabilities of a build that lists none.
impl Default for Capabilities {
    fn default() -> Self {
        Self {
            features: Vec::new(),
            level_max: FIRST_LEVEL,
        }
    }
}

impl Capabilities {
    /// The capabilities of this build.
    #[must_use]
    pub fn own() -> Self {
        let features = [
            features::LEVELS,
            features::RESUMABLE_SNAPSHOT,
            features::ZEO,
            features::FEED,
            features::ARCHIVE,
            features::FORWARD,
            features::SCRUB,
            features::LOSSES,
            features::MIRROR,
            features::FALLBACK,
        ];
        Self {
            features: features.map(str::to_owned).into(),
            level_max: LEVEL_MAX,
        }
    }

    /// Whether the node names `feature`.
    #[must_use]
    pub fn has(&self, feature: &str) -> bool {
        self.features.iter().any(|name| name == feature)
    }

    /// Checks that the node can read data of format `level`.
    pub fn check_level(&self, level: u32) -> Result<(), UnsupportedLevel> {
        let level_max = self.level_max;
        if level > level_max {
            return Err(UnsupportedLevel { level, level_max });
        }
        Ok(())
    }
}

/// A node's build is too old for the cluster's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster uses format level {level}, but the node's version supports only levels up to \
     {level_max}; run it with a newer image"
)]
pub struct UnsupportedLevel {
    level: u32,
    level_max: u32,
}
