//! A client that reads continuously from inside a network namespace, and must never fail.

use std::fs::File;
use std::os::fd::AsFd;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::sleep;

use super::client::{RecordClient, position};
use crate::command::poll_until;
use crate::error::{Error, Result, ensure};
use crate::limits::{CHECK_TIMEOUT, POLL_INTERVAL};
use standby_workload::Target;

/// Reads on one lasting connection and on a new one each time, until it is dropped.
pub struct Reader {
    namespace: String,
    stop: oneshot::Sender<()>,
    outcome: oneshot::Receiver<Result<usize>>,
}

impl Reader {
    fn spawn(namespace: &str, target: Target, floor: u64) -> Result<Self> {
        let path = format!("/run/netns/{namespace}");
        let netns = File::open(&path).map_err(Error::file("open", &path))?;
        let (stop, stopped) = oneshot::channel();
        let (report, outcome) = oneshot::channel();
        // A namespace is entered by one thread, so the reader needs a runtime of its own.
        std::thread::spawn(move || {
            let runtime = enter(&netns).map_err(Error::file("start a reader in", path));
            let reads = runtime.and_then(|it| it.block_on(read(&target, floor, stopped)));
            // The test may have failed already.
            let _ = report.send(reads);
        });
        Ok(Self {
            namespace: namespace.to_owned(),
            stop,
            outcome,
        })
    }

    /// Starts reading once a first read succeeds, which shows that kube-proxy knows the Service.
    /// Every read must see at least the position `floor`.
    pub async fn start(namespace: &str, target: Target, floor: u64) -> Result<Self> {
        let start = || Self::spawn(namespace, target.clone(), floor);
        poll_until("a first read", CHECK_TIMEOUT, async || {
            let first = async { start()?.stop().await };
            first.await.map_err(|error| error.to_string())
        })
        .await?;
        start()
    }

    /// Stops reading. Returns the first failed read as an error.
    pub async fn finish(self) -> Result<()> {
        let namespace = self.namespace.clone();
        let reads = self.stop().await?;
        eprintln!("       {reads} reads in {namespace}, none failed");
        Ok(())
    }

    async fn stop(self) -> Result<usize> {
        drop(self.stop);
        let failed = |why| Error::Unexpected(format!("the reader in {}: {why}", self.namespace));
        let outcome = self.outcome.await.map_err(|_| failed("panicked".into()))?;
        outcome.map_err(|error| failed(error.to_string()))
    }
}

fn enter(netns: &File) -> std::io::Result<tokio::runtime::Runtime> {
    move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

async fn read(target: &Target, floor: u64, mut stopped: oneshot::Receiver<()>) -> Result<usize> {
    let mut lasting = RecordClient::reader(target).await?;
    let mut reads = 0;
    loop {
        for (kind, seen) in [
            ("lasting", lasting.position().await),
            ("new", position(target).await),
        ] {
            ensure(seen.as_ref().is_ok_and(|seen| *seen >= floor), || {
                let now = jiff::Timestamp::now();
                format!("at {now}, a {kind} connection read {seen:?}, expected at least {floor}")
            })?;
            reads += 1;
        }
        if stopped.try_recv() != Err(TryRecvError::Empty) {
            return Ok(reads);
        }
        sleep(POLL_INTERVAL).await;
    }
}
