//! The connections of a node that never takes over to its sources (V12). Mirrors
//! `node/src/feed/subscriber.rs`; the replication core decides which to dial, and when.

use standby_api::reasons::SiteReason;
use standby_core::Index;
use standby_core::feed::{self, Failure, FailureKind, Reply, Source, State};
use standby_core::replica::{Input, SessionId};
use standby_operator_core::model::{FeedState, Subscription};

use super::{Event, NodeEvent, Packet, ProcRef, Process, World};
use crate::disk::DiskJob;
use crate::net::{ConnId, End};
use crate::time::Time;
use crate::workload::Workload;

/// A connection to a source, or an attempt at one.
#[derive(Debug)]
pub struct FeedLink {
    source: Source,
    conn: Option<ConnId>,
}

impl FeedLink {
    /// A simulated address is the number of the IP address.
    fn ip(&self) -> u32 {
        self.source
            .address
            .parse()
            .expect("a source that is dialed has an address")
    }
}

impl<W: Workload> Process<W> {
    /// The subscriber's session that uses `conn`.
    pub(super) fn feed_session(&self, conn: ConnId) -> Option<SessionId> {
        let mut links = self.feed_links.iter();
        let found = links.find(|(_, link)| link.conn == Some(conn));
        found.map(|(session, _)| *session)
    }

    /// The subscription as the operator receives it.
    pub(super) fn reported_subscription(&self, now: Time) -> Option<Subscription> {
        let current = self.replica.subscription(self.clock.at(now))?;
        let failure = current.failure.as_ref();
        Some(Subscription {
            state: match current.state {
                State::Connecting => FeedState::Connecting,
                State::Streaming => FeedState::Streaming,
                State::Resyncing => FeedState::Resyncing,
            },
            source: current.source.map_or_default(|source| source.name),
            lag: current.lag,
            lag_unknown: current.lag_unknown,
            attached: current.attached,
            readable: self.applied().index > Index(0),
            failure: failure.map(|(_, failure)| match failure.kind {
                FailureKind::Unreachable => SiteReason::SourceUnreachable,
                FailureKind::Behind => SiteReason::SourceBehind,
                FailureKind::Diverged => SiteReason::Diverged,
                other => unreachable!("{other:?} needs TLS or a second cluster"),
            }),
            failure_message: failure
                .map_or_default(|(source, failure)| format!("{}: {failure}", source.name)),
            ..Subscription::default()
        })
    }
}

impl<W: Workload> World<W> {
    pub(super) fn step_feed(&mut self, proc: ProcRef, input: feed::Input) {
        self.step(proc, Input::Feed(input));
    }

    pub(super) fn execute_feed(&mut self, proc: ProcRef, output: feed::Output) {
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        match output {
            feed::Output::Dial(session, source) => {
                let link = FeedLink { source, conn: None };
                let from = process.host;
                let ip = link.ip();
                process.feed_links.insert(session, link);
                self.dial_source(proc, session, from, ip);
            }
            feed::Output::Send(session, request) => {
                if let Some(conn) = process.feed_links.get(&session).and_then(|link| link.conn) {
                    self.send_core(proc, conn, Packet::FeedRequest(request));
                }
            }
            feed::Output::Close(session) => {
                if let Some(conn) = process
                    .feed_links
                    .remove(&session)
                    .and_then(|link| link.conn)
                {
                    self.close_session(proc, conn);
                }
            }
            feed::Output::MarkCommittedOnly => {
                self.submit_disk_job(proc, DiskJob::MarkCommittedOnly);
            }
        }
    }

    /// An unreachable source never answers, and the core times the attempt out.
    fn dial_source(&mut self, proc: ProcRef, session: SessionId, from: usize, ip: u32) {
        let host = self.hosts.of_address(ip);
        if let Some(host) = host.filter(|host| self.net.reaches(from, *host)) {
            // One round trip each for TCP and TLS.
            let after = 4 * self.net.latency(from, host, &mut self.rng);
            self.schedule(after, Event::Node(proc, NodeEvent::SourceDialed(session)));
        }
    }

    pub(super) fn source_dialed(&mut self, proc: ProcRef, session: SessionId) {
        let process = self.proc(proc).expect("checked by the caller");
        let Some(link) = process.feed_links.get(&session) else {
            return;
        };
        let listens = |(_, source): &(ProcRef, &Process<W>)| {
            source.ip == link.ip()
                && source.node.name == link.source.name
                && self.volumes[source.volume].durable.feed.is_some()
        };
        let Some((peer, source)) = self.running().find(listens) else {
            let failure = Failure::unreachable("the connection was refused");
            return self.step_feed(proc, feed::Input::Closed(session, failure));
        };
        if source.paused_until > self.now || !self.net.reaches(process.host, source.host) {
            return;
        }
        let conn = self.connect(End::Node(proc), End::Node(peer));
        self.accept_subscriber(peer, conn);
        let links = &mut self.proc_mut(proc).expect("checked above").feed_links;
        links.get_mut(&session).expect("checked above").conn = Some(conn);
        self.step_feed(proc, feed::Input::Connected(session));
    }

    pub(super) fn on_feed_reply(&mut self, proc: ProcRef, conn: ConnId, reply: Reply) {
        let Some(session) = self
            .proc(proc)
            .and_then(|process| process.feed_session(conn))
        else {
            return;
        };
        self.step_feed(proc, feed::Input::Reply(session, reply));
    }

    /// Tells the core about a closed connection, if it led to a source.
    pub(super) fn source_lost(&mut self, proc: ProcRef, conn: ConnId) {
        if let Some(session) = self
            .proc(proc)
            .and_then(|process| process.feed_session(conn))
        {
            let failure = Failure::unreachable("the connection closed");
            self.step_feed(proc, feed::Input::Closed(session, failure));
        }
    }
}
