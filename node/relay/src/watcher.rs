//! Follows each node's role through its probe port, and checks the host of a node that goes quiet.
//!
//! After a missing reply, the relay opens TCP connections to that port, which the kernel of a slow node
//! still completes. `TCP_USER_TIMEOUT` is not used, because it also fires on a closed receive window.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};
use tokio_util::codec::{FramedRead, LinesCodec};

use crate::cluster::Event;
use crate::limits::{
    HOST_CHECK_TIMEOUT, MESSAGE_BYTES_MAX, PING_INTERVAL, POLL_INTERVAL_HOLDING, REDIAL_PAUSE,
    REPLY_TIMEOUT,
};
use crate::report::{GRADUALLY, MEASURE, PING, Report, STARVED, STOPPING, WANTS_BYPASS};
use crate::starvation::Stage;
use crate::state::{Link, State};

type Lines = FramedRead<TcpStream, LinesCodec>;

/// Starts a watcher for each address that the relay learns. Only a relay that `is_behind_service`
/// reports its lack of CPU, because the operator knows no others.
pub async fn run(state: Arc<State>, is_behind_service: bool) {
    loop {
        for link in state.new_links().await {
            let state = Arc::clone(&state);
            let watcher = Watcher {
                state,
                link,
                is_behind_service,
            };
            tokio::spawn(watcher.run());
        }
    }
}

struct Watcher {
    state: Arc<State>,
    link: Arc<Link>,
    is_behind_service: bool,
}

impl Watcher {
    async fn run(self) {
        tokio::select! {
            () = self.link.removed.cancelled() => {}
            () = self.follow_role() => {}
            () = self.check_host() => {}
        }
    }

    fn record(&self, event: Event) {
        self.state.record(self.link.address, event);
    }

    async fn follow_role(&self) {
        let mut failing = false;
        loop {
            let pings = self.link.last_answered();
            let result = self.stream().await;
            failing &= self.link.last_answered() == pings;
            let Err(error) = result else {
                self.until_next_poll().await;
                continue;
            };
            if !std::mem::replace(&mut failing, true) {
                let address = self.link.address.probe();
                tracing::info!(%address, %error, "a node's probe port does not answer");
            }
            self.record(Event::Disconnected);
            sleep(REDIAL_PAUSE).await;
        }
    }

    async fn until_next_poll(&self) {
        let due = Instant::now() + PING_INTERVAL;
        let pause = async {
            sleep(POLL_INTERVAL_HOLDING).await;
            while self.state.metrics().held == 0 && Instant::now() < due {
                sleep(POLL_INTERVAL_HOLDING).await;
            }
        };
        tokio::select! {
            () = pause => {}
            () = self.link.ping_wanted.notified() => {}
        }
    }

    /// Returns `Ok` if the node closes the stream after a reply, as one with too many streams does.
    async fn stream(&self) -> io::Result<()> {
        let stream = TcpStream::connect(self.link.address.probe());
        let stream = timeout(REPLY_TIMEOUT, stream).await??;
        stream.set_nodelay(true)?;
        let mut lines = Lines::new(stream, LinesCodec::new_with_max_length(MESSAGE_BYTES_MAX));
        loop {
            let due = Instant::now() + PING_INTERVAL;
            timeout(REPLY_TIMEOUT, self.ping(&mut lines)).await??;
            loop {
                tokio::select! {
                    biased;
                    report = receive(&mut lines) => match report? {
                        Some(report) => self.record(Event::Reported(report)),
                        None => return Ok(()),
                    },
                    () = sleep_until(due) => break,
                    () = self.link.ping_wanted.notified() => break,
                }
            }
        }
    }

    async fn ping(&self, lines: &mut Lines) -> io::Result<()> {
        let ping = self.link.next_ping();
        let mut message = vec![PING];
        let stage = self.state.starvation();
        if self.is_behind_service {
            message.extend((stage >= Stage::Starved).then_some(STARVED));
            message.extend((stage >= Stage::WantsBypass).then_some(WANTS_BYPASS));
        }
        if self.link.take_stop_announcement() {
            message.push(STOPPING);
            let is_gradual = self.state.gradual_stop.is_cancelled() || stage == Stage::Bypassed;
            message.extend(is_gradual.then_some(GRADUALLY));
        }
        message.extend(self.state.has_member_connections().then_some(MEASURE));
        lines.get_mut().write_all(&message).await?;
        loop {
            let report = receive(lines).await?.ok_or(ErrorKind::UnexpectedEof)?;
            let is_reply = report.reply;
            self.record(Event::Reported(report));
            if is_reply {
                self.link.ping_answered(ping);
                return Ok(());
            }
        }
    }

    /// Tells a lost host from a slow process: the kernel completes handshakes for the latter. The
    /// attempts overlap, so that a lost packet decides nothing.
    async fn check_host(&self) {
        let mut ticks = interval(PING_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut attempts = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = attempts.next() => {}
                _ = ticks.tick() => {
                    if self.link.has_connections() && self.state.is_quiet(self.link.address) {
                        attempts.push(self.handshake());
                    }
                }
            }
        }
    }

    async fn handshake(&self) {
        let connect = TcpStream::connect(self.link.address.probe());
        let outcome = timeout(HOST_CHECK_TIMEOUT, connect).await;
        let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
        match outcome.map_err(|error| error.kind()) {
            Ok(_) | Err(ErrorKind::ConnectionRefused) => self.record(Event::HostAnswered),
            Err(
                ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable,
            ) => self.record(Event::HostUnreachable),
            // A local failure, such as a lack of ports, says nothing about the host.
            Err(error) => tracing::debug!(%error, "cannot check a node's host"),
        }
    }
}

/// Returns `None` at the end of the stream.
async fn receive(lines: &mut Lines) -> io::Result<Option<Report>> {
    let line = lines.next().await.transpose().map_err(io::Error::other)?;
    Ok(line.map(|line| serde_json::from_str(&line)).transpose()?)
}
