//! A control session with one operator: handles its commands and sends reports.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use standby_control::session::{NodeSession, SessionError};
use standby_control::{ConvertError, v1};
use standby_core::replica::Input;
use standby_core::{ClusterId, Epoch, Index, NodeId, Position, feed};
use standby_interface::{Bypasses, Lockdown, PushedCredentials, User, UserList};
use standby_store::log::LogReader;
use standby_store::volume::PeerAddress;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::Responder;
use super::feed::InvalidFeed;
use crate::limits::{
    CONTROL_SILENT_MS, SCRUB_REQUEST_BYTES_MAX, SCRUB_REQUESTS_MAX, STATUS_TIMEOUT_MS,
};
use crate::replication::{Clock, Command, Notification, Shared, UnsupportedLevel};

/// The node state that control sessions use.
pub struct Session {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// This node.
    pub node: NodeId,
    /// This run of the process.
    pub run: String,
    /// The driver's inbox.
    pub driver: mpsc::UnboundedSender<Command>,
    /// State shared between threads.
    pub shared: Arc<Shared>,
    /// Measures the followers' lag.
    pub log: LogReader,
    /// The process's clock.
    pub clock: Clock,
    /// Incremented when a change should be reported to the operator.
    pub changed: watch::Receiver<u64>,
    /// Awaited before stepping down.
    pub quiesce: Quiesce,
    /// Takes a mirror's calls.
    pub mirror: super::MirrorTarget,
    /// Learns which hosts lack their relay.
    pub bypasses: Bypasses,
    /// Learns whether clients may connect at all.
    pub lockdown: Lockdown,
}

/// Lets the interface finish its work in progress, if this node leads the given epoch. It resolves
/// within a few tens of milliseconds.
pub type Quiesce = Arc<dyn Fn(Epoch) -> BoxFuture<'static, ()> + Send + Sync>;

/// Why a command was not executed, or only in part. The session continues.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("this node's version does not know the command; run it with a newer image")]
    UnknownCommand,
    #[error(transparent)]
    Level(#[from] UnsupportedLevel),
    #[error(transparent)]
    Feed(#[from] InvalidFeed),
    #[error("the view needs this node, but it was started with --never-promote (V12)")]
    NeverPromoted,
    #[error(
        "scrub.requests may have at most {SCRUB_REQUESTS_MAX} values of at most \
         {SCRUB_REQUEST_BYTES_MAX} bytes"
    )]
    ScrubRequests,
}

/// Why this node closed a session.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    /// The connection failed.
    #[error("{0}")]
    Session(#[from] SessionError),
    /// A command lacks a required field.
    #[error("{0}")]
    Order(#[from] ConvertError),
    /// The driver did not answer a status query.
    #[error("the replication status was not available within {STATUS_TIMEOUT_MS} ms")]
    NoStatus,
    /// The operator is silent.
    #[error("no command received for {CONTROL_SILENT_MS} ms")]
    Silent,
    /// A mirror sent something that this process does not serve.
    #[error("cannot serve the mirror's request")]
    Mirror,
}

impl Responder for Session {
    async fn respond(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        let mut operator = NodeSession::new(io);
        let mut changed = self.changed.clone();
        let mut silent_at = silent_at();
        // An operator that does not lead only pings, and would not announce a new primary.
        let mut is_leader = false;
        operator.send(&self.report(0).await?)?;
        loop {
            let (answers, refusal) = tokio::select! {
                order = timeout_at(silent_at, operator.recv()) => {
                    let Some(order) = order.map_err(|_| CloseReason::Silent)?? else {
                        return Ok(());
                    };
                    // Without TLS, only this tells a mirror from the operator.
                    if matches!(order.order, Some(v1::order::Order::AttachMirror(_))) {
                        return self.serve_mirror(operator, order.sequence).await;
                    }
                    silent_at = self::silent_at();
                    is_leader |= matches!(order.order, Some(v1::order::Order::PushView(_)));
                    if is_leader {
                        self.shared.record_operator_contact(self.clock.now());
                    }
                    (order.sequence, self.execute(order).await?)
                }
                change = changed.changed() => match change {
                    Ok(()) => (0, None),
                    // The node is shutting down.
                    Err(_) => return Ok(()),
                },
            };
            let mut report = self.report(answers).await?;
            if let Some(refusal) = refusal {
                tracing::warn!(%refusal, "refused a command of the operator");
                report.refused = refusal.to_string();
            }
            operator.send(&report)?;
        }
    }

    /// The holder of a mirror's certificate may send none of the operator's commands.
    async fn respond_to_mirror(
        &self,
        io: impl AsyncRead + AsyncWrite + Send + Unpin,
    ) -> Result<(), CloseReason> {
        let mut session = NodeSession::new(io);
        let first = timeout_at(silent_at(), session.recv()).await;
        let first = first.map_err(|_| CloseReason::Silent)??.unwrap_or_default();
        match first.order {
            Some(v1::order::Order::AttachMirror(_)) => {
                self.serve_mirror(session, first.sequence).await
            }
            _ => Err(CloseReason::Mirror),
        }
    }
}

impl Session {
    async fn execute(&self, order: v1::Order) -> Result<Option<Refusal>, ConvertError> {
        match order.order {
            Some(v1::order::Order::PushView(mut push)) => {
                let raised = self.raise_level(push.level);
                let taken = raised.and(self.configure_feed(&push));
                let taken = taken.and(self.configure_scrub(&push));
                let hosts = push.hosts_without_relay.iter().cloned();
                self.bypasses.set_hosts(hosts.collect());
                let relays = push
                    .relays_with_fallback
                    .iter()
                    .filter_map(|address| address.parse().ok());
                self.bypasses.set_relays_with_fallback(relays.collect());
                self.bypasses
                    .set_followers_replace_relays(push.followers_replace_relays);
                self.configure_access(&mut push);
                // The view is taken regardless, because it may fence this node (V2).
                self.push_view(push)?;
                return Ok(taken.err());
            }
            Some(v1::order::Order::StepDown(step_down)) => {
                (self.quiesce)(Epoch(step_down.epoch)).await;
                self.send(Command::Input(Input::StepDown(Epoch(step_down.epoch))));
            }
            Some(v1::order::Order::Ping(_)) => {}
            _ => return Ok(Some(Refusal::UnknownCommand)),
        }
        Ok(None)
    }

    fn configure_access(&self, push: &mut v1::PushView) {
        if let Some(refuses_clients) = push.refuses_clients {
            self.lockdown.set(refuses_clients);
        }
        let users = &self.shared.control.users;
        // These go first, so that a withdrawn certificate never gets the permissions of the new list.
        if let Some(record) = push.credentials.take() {
            users.set_credentials(PushedCredentials {
                epoch: push.view.as_ref().map(|view| Epoch(view.epoch)),
                record: record.into(),
            });
        }
        users.set(take_users(push));
    }

    fn raise_level(&self, level: u32) -> Result<(), Refusal> {
        self.shared.setup.capabilities.check_level(level)?;
        if level > self.shared.level() {
            self.send(Command::Notification(Notification::RaiseLevel(level)));
        }
        Ok(())
    }

    fn configure_feed(&self, push: &v1::PushView) -> Result<(), Refusal> {
        let config = push.feed.as_ref();
        let settings = config.map(super::feed::settings).transpose()?;
        let epoch = push.view.as_ref().map(|view| Epoch(view.epoch));
        let notification = Notification::FeedSettings { epoch, settings };
        self.send(Command::Notification(notification));
        if let Some(config) = config.filter(|config| config.committed_index > 0) {
            let epoch = Epoch(config.committed_epoch);
            let index = Index(config.committed_index);
            let committed = feed::Input::Committed(Position::new(epoch, index));
            self.send(Command::Input(Input::Feed(committed)));
        }
        let own = v1::NodeId::from(&self.node);
        let is_needed = push.view.iter().any(|view| view.complete.contains(&own));
        if is_needed && self.shared.feed.never_promoted {
            return Err(Refusal::NeverPromoted);
        }
        Ok(())
    }

    fn configure_scrub(&self, push: &v1::PushView) -> Result<(), Refusal> {
        let Some(config) = &push.scrub else {
            return Ok(());
        };
        let is_long = |request: &String| request.len() > SCRUB_REQUEST_BYTES_MAX;
        if config.requests.len() > SCRUB_REQUESTS_MAX || config.requests.iter().any(is_long) {
            return Err(Refusal::ScrubRequests);
        }
        self.shared.scrub.configure(config.clone());
        Ok(())
    }

    fn push_view(&self, push: v1::PushView) -> Result<(), ConvertError> {
        let peers = push.peers.into_iter().map(|peer| PeerAddress {
            name: peer.name,
            peer: peer.peer,
            client_url: peer.client_url,
            ha_url: peer.ha_url,
        });
        // Send the addresses first, because the view makes the node dial.
        self.send(Command::Notification(Notification::Addresses {
            epoch: push.view.as_ref().map(|view| Epoch(view.epoch)),
            peers: peers.collect(),
            client_url: push.client_url,
        }));
        let Some(view) = push.view else { return Ok(()) };
        let await_nodes: Result<_, _> =
            push.await_nodes.into_iter().map(NodeId::try_from).collect();
        self.send(Command::Input(Input::View {
            view: view.try_into()?,
            await_nodes: await_nodes?,
            previous_stopped: push.previous_primary_stopped,
        }));
        Ok(())
    }

    fn send(&self, command: Command) {
        // The driver stops only when the process exits.
        let _ = self.driver.send(command);
    }

    pub(super) async fn report(&self, answers: u64) -> Result<v1::Report, CloseReason> {
        let (reply, status) = oneshot::channel();
        self.send(Command::Status(reply));
        let limit = Duration::from_millis(STATUS_TIMEOUT_MS);
        match tokio::time::timeout(limit, status).await {
            Ok(Ok(status)) => Ok(self.build_report(answers, &status)),
            _ => Err(CloseReason::NoStatus),
        }
    }
}

fn take_users(push: &mut v1::PushView) -> Option<UserList> {
    let only_narrows = push.users.is_none();
    let list = push.users.take().or(push.users_at_most.take())?;
    let users = list.users.into_iter().map(|user| User {
        name: user.name,
        read: user.read,
        read_write: user.read_write,
        is_api_server: user.is_api_server,
    });
    Some(UserList {
        id: list.id,
        epoch: push.view.as_ref().map(|view| Epoch(view.epoch)),
        users: users.collect(),
        has_other_clients: list.has_other_clients,
        only_narrows,
    })
}

pub(super) fn silent_at() -> Instant {
    Instant::now() + Duration::from_millis(CONTROL_SILENT_MS)
}

#[cfg(test)]
mod tests;
