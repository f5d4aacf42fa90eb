//! A client that reads continuously from inside a network namespace, and must never fail.

use futures::future::BoxFuture;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::sleep;

use super::client::{RecordClient, position};
use crate::command::poll_until;
use crate::error::{Error, Result, ensure};
use crate::limits::{CHECK_TIMEOUT, POLL_INTERVAL};
use crate::load::netns::spawn_in;
use standby_workload::Target;

/// Reads on one lasting connection and on a new one each time, until it is dropped.
pub struct Reader {
    namespace: String,
    stop: oneshot::Sender<()>,
    outcome: BoxFuture<'static, Result<usize>>,
}

impl Reader {
    fn spawn(namespace: &str, target: Target, floor: u64) -> Self {
        let (stop, stopped) = oneshot::channel();
        let reads = async move || read(&target, floor, stopped).await;
        Self {
            namespace: namespace.to_owned(),
            stop,
            outcome: spawn_in(format!("/run/netns/{namespace}"), reads),
        }
    }

    /// Starts reading once a first read succeeds, which shows that kube-proxy knows the Service.
    /// Every read must see at least the position `floor`.
    pub async fn start(namespace: &str, target: Target, floor: u64) -> Result<Self> {
        let start = || Self::spawn(namespace, target.clone(), floor);
        poll_until("a first read", CHECK_TIMEOUT, async || {
            start().stop().await.map_err(|error| error.to_string())
        })
        .await?;
        Ok(start())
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
        self.outcome.await.map_err(failed)
    }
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
