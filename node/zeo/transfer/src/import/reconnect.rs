//! Carries an import that follows its file through a failover.
//!
//! A new connection is treated like a second run: it finds the target's last transaction in the
//! file, sends the rest and compares everything. So it does not matter which node answers.

use std::fmt::Display;

use tokio::time::{Instant, sleep};

use super::Import;
use super::follow::report;
use crate::limits::{RECONNECT_INTERVAL, RECONNECT_TIMEOUT, RECONNECTS_MAX};
use crate::{Client, Summary, TransferError};

impl Import {
    /// Like [`Import::run`], but an import that follows its file replaces a lost `client` by calling
    /// `connect`, which must find the current primary.
    pub async fn run_reconnecting<E: Display>(
        mut self,
        client: &mut Client,
        mut connect: impl AsyncFnMut() -> Result<Client, E>,
    ) -> Result<Summary, TransferError> {
        loop {
            match Box::pin(self.session(client)).await {
                Err(TransferError::Client(cause) | TransferError::Stopped { cause, .. })
                    if self.options.follow
                        && cause.is_disconnect()
                        && self.disconnects < RECONNECTS_MAX =>
                {
                    report(&format!("{cause}; reconnecting"));
                }
                result => return result,
            }
            self.disconnects += 1;
            *client = reconnect(&mut connect).await?;
            report("reconnected; comparing the database again");
        }
    }
}

async fn reconnect<E: Display>(
    connect: &mut impl AsyncFnMut() -> Result<Client, E>,
) -> Result<Client, TransferError> {
    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    let mut reported = String::new();
    loop {
        sleep(RECONNECT_INTERVAL).await;
        let cause = match Box::pin(connect()).await {
            Ok(client) => return Ok(client),
            Err(error) => format!("{error:#}"),
        };
        if Instant::now() >= deadline {
            return Err(TransferError::NoPrimary(cause));
        }
        if cause != reported {
            report(&format!("waiting for a primary: {cause}"));
            reported = cause;
        }
    }
}
