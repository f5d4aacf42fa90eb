//! Keeps an import current while the old server commits, so that little is left at the end.
//!
//! `FileStorage` writes a transaction with status `c` at the vote, and then changes that byte or
//! truncates the file. So `--follow` keeps the end of the last committed transaction, and reads
//! everything after it again in each round. A new inode or a changed last transaction reveals a pack,
//! and any invalidation reveals another writer. The comparison keeps its set of visited objects, so a
//! round loads only what changed. Only a signal ends the import, because the file's lock is also free
//! while the server restarts, and between runs of `zodbconvert`.

use std::io::{self, Write as _};

use tokio::time::{Instant, sleep, timeout};

use super::{Import, check_sole_writer};
use crate::limits::{
    CAUGHT_UP, FOLLOW_POLL, PROGRESS_INTERVAL, SERVER_STOP_TIMEOUT, SMALL_ROUND_BYTES, TIMEOUT,
    TRANSFER_TIMEOUT,
};
use crate::{Client, TransferError};

impl Import {
    /// Imports new transactions in rounds, until the signal to finish.
    pub(super) async fn follow(&mut self, client: &mut Client) -> Result<(), TransferError> {
        let mut caught_up = false;
        let mut reported_at = Instant::now();
        let mut reported_last = self.summary.last;
        while !self.poll_finish().await {
            let started = Instant::now();
            self.round(client).await?;
            let lag = started.elapsed();
            let last = self.summary.last;
            if !caught_up && lag <= CAUGHT_UP {
                caught_up = true;
                self.disconnects = 0;
                for warning in self.warnings() {
                    report(&format!("warning: {warning}"));
                }
                // Scripts wait for this line, so --quiet does not hide it.
                report(&format!(
                    "caught up at transaction {last}; to finish, stop the old server and run: kill -USR1 {}",
                    std::process::id()
                ));
            } else if !self.options.quiet
                && last != reported_last
                && reported_at.elapsed() >= PROGRESS_INTERVAL
            {
                reported_at = Instant::now();
                reported_last = last;
                report(&format!(
                    "following: at transaction {last}, {lag:.1?} behind"
                ));
            }
        }
        Ok(())
    }

    /// Imports what was committed since the file was last read. Unless another run follows, the old
    /// server must have stopped before, because one that is stopping may still commit.
    pub(super) async fn last_round(&mut self, client: &mut Client) -> Result<(), TransferError> {
        let deadline = Instant::now() + SERVER_STOP_TIMEOUT;
        while !self.options.keep_open
            && let Err(error) = self.source.check_no_writer()
        {
            if Instant::now() >= deadline {
                return Err(error);
            }
            sleep(FOLLOW_POLL).await;
        }
        self.round(client).await?;
        self.source.check_not_replaced()
    }

    /// Pauses between two rounds, and returns whether the signal to finish has come.
    async fn poll_finish(&mut self) -> bool {
        if let Some(finish) = self.finish.as_mut().filter(|_| !self.finishing) {
            self.finishing = timeout(FOLLOW_POLL, finish.recv()).await.is_ok();
        }
        self.finishing
    }

    async fn round(&mut self, client: &mut Client) -> Result<(), TransferError> {
        self.import_new(client).await.map_err(|error| match error {
            TransferError::Client(cause) => TransferError::Stopped {
                tid: self.summary.last,
                cause,
            },
            other => other,
        })
    }

    async fn import_new(&mut self, client: &mut Client) -> Result<(), TransferError> {
        let previous = self.summary.last;
        let is_small = self.source.refresh()? <= SMALL_ROUND_BYTES;
        client.set_timeout(if is_small { TIMEOUT } else { TRANSFER_TIMEOUT });
        self.send(client, true).await?;
        if self.summary.last != previous {
            self.manifest
                .compare(client, self.summary.last, true)
                .await?;
        }
        // The reply follows the invalidations of all acknowledged commits.
        client.last_transaction().await?;
        check_sole_writer(client)
    }
}

pub(super) fn report(line: &str) {
    // A closed standard error must not stop the import.
    let _ = writeln!(io::stderr(), "{line}");
}
