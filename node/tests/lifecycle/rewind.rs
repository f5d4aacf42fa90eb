//! Rewinds to an earlier state. A rewind runs in place of one of the writer's writes, and the oracle
//! computes the single write that it must make.

use std::cell::RefCell;
use std::io;

use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use standby_node::replication::unix_ms;
use standby_rewind::{Display, Primary, Socket};
use tokio::net::TcpStream;

use crate::database::Database;
use crate::history::Fault;
use crate::operations::Shared;
use crate::process::in_time;

pub const SUCCEEDED: &str = "Rewind succeeded";
pub const DISPLAY: Display = Display {
    rows: 0,
    quiet: true,
};

/// The address of the primary, which changes in a failover.
#[derive(Clone, Copy)]
pub struct Address<'a>(&'a RefCell<String>);

impl Primary for Address<'_> {
    async fn connect(&mut self) -> io::Result<Box<dyn Socket>> {
        let address = self.0.borrow().clone();
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Box::new(socket))
    }
}

impl<D: Database> Shared<D> {
    /// Rewinds to a recent state. Returns the write and its mark, unless nothing was written.
    pub async fn rewind(&self, rng: &mut StdRng) -> Result<Option<(D::Write, u64)>> {
        let target = {
            let history = self.history.borrow();
            let earlier = history
                .lineage(history.head)
                .skip(1)
                .take(20)
                .filter(|&at| at > 0);
            let marks = earlier.map(|at| history.states[at].mark);
            marks.filter(|mark| *mark >= history.kept_from).choose(rng)
        };
        let Some(target) = target else {
            return Ok(None);
        };
        let directory = tempfile::tempdir_in(&self.dir)?;
        let started_ms = unix_ms();
        let write = self.database.rewind_write(target)?;
        let file = directory.path().join("rewind");
        let attempt = async || D::rewind(Address(&self.address), target, &file).await;
        let mark = match in_time(attempt()).await {
            Ok(mark) => mark,
            Err(error) => {
                {
                    let mut history = self.history.borrow_mut();
                    let mut faults = history.faults_between(started_ms, unix_ms());
                    // A scheduled pack can run at any time.
                    faults.push(Fault::Pack);
                    history.explain("Rewind", &error, &faults)?;
                }
                // Without a saved file, the rewind must not have written anything. If it did, the next write
                // or comparison fails.
                if !file.exists() {
                    return Ok(None);
                }
                self.retry("Resume", attempt).await?
            }
        };
        ensure!(
            mark.is_some() == write.is_some(),
            "the rewind to {target} wrote {mark:?}, unlike the oracle"
        );
        self.history
            .borrow_mut()
            .note(SUCCEEDED, D::mark_flag(target));
        Ok(write.zip(mark))
    }
}
