//! What a node's build supports, as listed in its reports and handshakes.

use standby_interface::LEVEL_MAX;

/// What a node's build supports. The default is for a peer that lists nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// The highest format level that the node can read.
    pub level_max: u32,
}

impl Capabilities {
    /// The capabilities of this build.
    #[must_use]
    pub fn own() -> Self {
        Self {
            level_max: LEVEL_MAX,
        }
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
