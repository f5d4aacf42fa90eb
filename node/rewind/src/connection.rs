//! How a rewind reaches a cluster, also after a failover.

use std::io::{self, Write as _};

use standby_diagnosis::text::escape;
use standby_zeo_transfer::client::Socket;
use tokio::time::{Instant, sleep};

use crate::limits::{RECONNECT_INTERVAL, RECONNECT_TIMEOUT};
use crate::{Error, Result};

/// Opens connections to a cluster's primary.
pub trait Primary {
    /// Connects to the node that is the primary now. The previous connection is no longer used.
    fn connect(&mut self) -> impl Future<Output = io::Result<Box<dyn Socket>>>;
}

/// Paces the attempts to reconnect during one outage, and limits their total time.
pub(crate) struct Outage {
    deadline: Option<Instant>,
    is_quiet: bool,
}

impl Outage {
    pub fn new(is_quiet: bool) -> Self {
        Self {
            deadline: None,
            is_quiet,
        }
    }

    /// Waits before the next attempt, or fails with `cause` if the time is up.
    pub async fn pause(&mut self, cause: String) -> Result<()> {
        if self.deadline.is_none() && !self.is_quiet {
            // A closed standard error must not stop the rewind.
            let _ = writeln!(io::stderr(), "{}; reconnecting", escape(cause.as_bytes()));
        }
        let now = Instant::now();
        if now >= *self.deadline.get_or_insert(now + RECONNECT_TIMEOUT) {
            return Err(Error::Unavailable(cause));
        }
        sleep(RECONNECT_INTERVAL).await;
        Ok(())
    }
}
