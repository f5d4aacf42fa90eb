//! A ZEO load that needs no Python. It leaves the root object alone, so that an application can
//! use the database afterwards.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use standby_workload::limits::{LONG_PUT_TIMEOUT, RECONNECT_PAUSE};
use standby_workload::measurement::Measurement;
use standby_workload::report::ZeoReport;
use standby_workload::{Gap, Load, now_us};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientError, ClientOptions};
use tokio::task::JoinSet;
use tokio::time::sleep;

pub const CLIENTS: usize = 3;
const RECORD_BYTES: usize = 100;
const COMMIT_PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone)]
struct Commit {
    oid: Oid,
    tid: Tid,
    data: Vec<u8>,
    acknowledged_us: i64,
}

impl Commit {
    async fn is_stored(&self, client: &mut Client) -> Result<bool, ClientError> {
        let found = client.load(self.oid).await?;
        Ok(found.is_some_and(|record| record.start == self.tid && record.data == self.data))
    }
}

#[derive(Default)]
struct History {
    attempts: usize,
    commits: Vec<Commit>,
    reads: usize,
    stale_reads: usize,
}

/// Clients that each commit new objects, and read the newest object of any client.
pub struct Commits {
    history: Arc<Mutex<History>>,
    clients: JoinSet<()>,
}

impl Commits {
    pub fn start(address: &str) -> Self {
        let history = Arc::default();
        let mut clients = JoinSet::new();
        for _ in 0..CLIENTS {
            let address = address.to_owned();
            let history = Arc::clone(&history);
            clients.spawn(async move {
                while commit_and_read(&address, &history).await.is_err() {
                    sleep(RECONNECT_PAUSE).await;
                }
            });
        }
        Self { history, clients }
    }

    /// Stops the clients, and reads every acknowledged commit back.
    pub async fn finish(
        mut self,
        address: &str,
        failovers: Vec<Measurement>,
    ) -> Result<ZeoReport, ClientError> {
        self.clients.shutdown().await;
        let history = std::mem::take(&mut *self.history.lock());
        let mut client = connect(address).await?;
        let mut lost_writes = 0;
        for commit in &history.commits {
            lost_writes += usize::from(!commit.is_stored(&mut client).await?);
        }
        Ok(ZeoReport {
            failovers,
            acknowledged_writes: history.commits.len(),
            lost_writes,
            writes_in_doubt: history.attempts - history.commits.len(),
            reads: history.reads,
            stale_reads: history.stale_reads,
            violations: lost_writes + history.stale_reads,
        })
    }
}

impl Load for Commits {
    fn acknowledged(&self) -> usize {
        self.history.lock().commits.len()
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.history
            .lock()
            .commits
            .last()
            .map_or(0, |commit| commit.acknowledged_us)
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        let times: Vec<_> = self
            .history
            .lock()
            .commits
            .iter()
            .map(|commit| commit.acknowledged_us)
            .collect();
        Gap::longest(&times, since_us)
    }
}

async fn connect(address: &str) -> Result<Client, ClientError> {
    let options = ClientOptions {
        timeout: LONG_PUT_TIMEOUT,
        ..ClientOptions::default()
    };
    Client::connect(address, &options).await
}

/// Works until the connection fails.
async fn commit_and_read(address: &str, history: &Mutex<History>) -> Result<(), ClientError> {
    let mut client = connect(address).await?;
    loop {
        for oid in client.new_oids(100).await? {
            let newest = history.lock().commits.last().cloned();
            if let Some(newest) = newest {
                let is_stale = !newest.is_stored(&mut client).await?;
                let mut history = history.lock();
                history.reads += 1;
                history.stale_reads += usize::from(is_stale);
            }
            let data = standby_zeo_load::record(std::iter::empty(), RECORD_BYTES);
            history.lock().attempts += 1;
            let tid = client.commit(&[(oid, Tid::ZERO, &data)]).await?;
            history.lock().commits.push(Commit {
                oid,
                tid,
                data,
                acknowledged_us: now_us(),
            });
            client.take_invalidations();
            sleep(COMMIT_PAUSE).await;
        }
    }
}
