//! One client that writes continuously, and remembers what was acknowledged and when.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::select_ok;
use standby_diagnosis::selftest::{Measurement, ReadBack, Target};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::client::{Client, Written, in_time};
use crate::limits::SELFTEST_WRITE_PAUSE_MS;

const PAUSE: Duration = Duration::from_millis(SELFTEST_WRITE_PAUSE_MS);

pub(super) struct Load {
    target: Target,
    history: watch::Receiver<History>,
    /// The position of the last write that a measurement has covered.
    measured: usize,
    writer: AbortOnDropHandle<Infallible>,
}

#[derive(Default)]
struct History {
    writes: Vec<Write>,
    last_error: Option<String>,
}

struct Write {
    written: Written,
    sent: Instant,
    acknowledged: Instant,
}

impl Load {
    pub fn start(target: Target) -> Self {
        let (sender, history) = watch::channel(History::default());
        let writer = AbortOnDropHandle::new(tokio::spawn(keep_writing(target.clone(), sender)));
        Self {
            target,
            history,
            measured: 0,
            writer,
        }
    }

    pub fn last_error(&self) -> Option<String> {
        self.history.borrow().last_error.clone()
    }

    pub async fn measure(&mut self, further_writes: usize) -> Result<Measurement> {
        let wanted = self
            .history
            .borrow()
            .writes
            .len()
            .saturating_add(further_writes);
        let history = self
            .history
            .wait_for(|history| history.writes.len() >= wanted)
            .await?;
        let writes = &history.writes[self.measured..];
        self.measured = history.writes.len().saturating_sub(1);
        let pauses = writes
            .windows(2)
            .map(|pair| pair[1].acknowledged - pair[0].acknowledged);
        Ok(Measurement {
            pause: pauses.max().unwrap_or_default(),
            median: median(
                writes
                    .iter()
                    .map(|write| write.acknowledged - write.sent)
                    .collect(),
            ),
        })
    }

    pub async fn read_back(self) -> Result<ReadBack> {
        drop(self.writer);
        let all: Vec<Written> = self
            .history
            .borrow()
            .writes
            .iter()
            .map(|write| write.written)
            .collect();
        let mut client = Client::connect(&self.target).await?;
        let mut lost = 0;
        for written in &all {
            lost += usize::from(!client.has(*written).await?);
        }
        Ok(ReadBack {
            acknowledged: all.len(),
            lost,
        })
    }
}

async fn keep_writing(target: Target, history: watch::Sender<History>) -> Infallible {
    loop {
        let Err(error) = write_on_one_connection(&target, &history).await;
        history.send_modify(|history| history.last_error = Some(format!("{error:#}")));
        sleep(PAUSE).await;
    }
}

/// Uses the member port that works first, because the port of a failed node holds its connections.
async fn connect(target: &Target) -> Result<Client> {
    if target.member_ports.is_empty() {
        return Client::connect(target).await;
    }
    let attempt = |&port| {
        let member = Target {
            port,
            ..target.clone()
        };
        Box::pin(async move {
            let mut client = Client::connect(&member).await?;
            client.write().await?;
            anyhow::Ok(client)
        })
    };
    let attempts = select_ok(target.member_ports.iter().map(attempt));
    attempts.await.map(|(client, _)| client)
}

async fn write_on_one_connection(
    target: &Target,
    history: &watch::Sender<History>,
) -> Result<Infallible> {
    let mut client = in_time(connect(target)).await?;
    loop {
        let sent = Instant::now();
        let write = client.write();
        let written = if target.is_relayed {
            write.await?
        } else {
            in_time(write).await?
        };
        let acknowledged = Instant::now();
        history.send_modify(|history| {
            history.writes.push(Write {
                written,
                sent,
                acknowledged,
            });
        });
        sleep(PAUSE).await;
    }
}

pub(super) fn median(mut durations: Vec<Duration>) -> Duration {
    durations.sort_unstable();
    durations
        .get(durations.len() / 2)
        .copied()
        .unwrap_or_default()
}
