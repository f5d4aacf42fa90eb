//! A node's feed port: the real [`Publisher`] on each connection, and the streams of committed
//! entries that it starts (V12). Mirrors `node/src/feed/source.rs`.

use standby_core::feed::{self, Action, Publisher, Reply, Request, Source};
use standby_core::{Entry, Index, Position};

use super::process::BATCH_ENTRIES;
use super::{Packet, ProcRef, World};
use crate::invariants;
use crate::net::{ConnId, End};
use crate::workload::Workload;

/// The serving side of one feed connection.
#[derive(Debug, Default)]
pub struct Served {
    publisher: Publisher,
    /// The last entry sent, while entries are streamed.
    sent: Option<Position>,
    /// The subscriber needs the log after this index, once it is accepted.
    pub needs_after: Option<Index>,
}

impl<W: Workload> World<W> {
    /// Stores a node's sources. `None` closes its feed port.
    pub(super) fn configure_feed(&mut self, proc: ProcRef, sources: Option<&Vec<Source>>) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let at = process.volume;
        let served = process.subscribers.keys().copied();
        if self.volumes[at].durable.feed.as_ref() == sources {
            return;
        }
        let unwanted: Vec<ConnId> = served.filter(|_| sources.is_none()).collect();
        self.volumes[at].durable.feed = sources.cloned();
        for conn in unwanted {
            self.close_subscriber(proc, conn);
        }
        self.step_feed(
            proc,
            feed::Input::Sources(sources.cloned().unwrap_or_default()),
        );
    }

    pub(super) fn accept_subscriber(&mut self, proc: ProcRef, conn: ConnId) {
        if let Some(process) = self.proc_mut(proc) {
            process.subscribers.insert(conn, Served::default());
        }
    }

    pub(super) fn on_feed_request(&mut self, proc: ProcRef, conn: ConnId, request: Request) {
        let now = self.now;
        let Some(process) = self.proc_mut(proc) else {
            return;
        };
        let Some(served) = process.subscribers.get_mut(&conn) else {
            return;
        };
        if let (Request::Ping { commit, .. }, Some(after)) = (&request, &mut served.needs_after) {
            *after = (*after).max(*commit);
        }
        let local = process.clock.at(now);
        let offer = process.replica.offer(local);
        for action in served.publisher.receive(local, request, &offer) {
            self.execute_publisher_action(proc, conn, action);
        }
        self.pump(proc);
    }

    fn execute_publisher_action(&mut self, proc: ProcRef, conn: ConnId, action: Action) {
        let process = self.proc_mut(proc).expect("no action ends the process");
        let applied = process.applied().index;
        let served = process.subscribers.get_mut(&conn);
        let served = served.expect("closing is the last action");
        match action {
            Action::Send(reply) => {
                invariants::never_promoted::replied(self, proc, &reply);
                self.send_core(proc, conn, Packet::FeedReply(reply));
            }
            Action::Stream { start } => {
                (served.sent, served.needs_after) = (Some(start), Some(start.index));
            }
            Action::Snapshot { at_least } => {
                (served.sent, served.needs_after) = (None, Some(applied));
                process.pending_snapshots.insert(conn, at_least);
                self.report.feed_snapshots += 1;
            }
            Action::Close => self.close_subscriber(proc, conn),
            Action::Superseded(_) => unreachable!("there is no other site"),
        }
    }

    /// Sends each subscriber the entries that the core releases to the feed.
    pub(super) fn pump_feed(&mut self, proc: ProcRef) {
        while let Some(process) = self.proc_mut(proc) {
            let limit = process.replica.feed_limit();
            let mut subscribers = process.subscribers.iter_mut();
            let Some((conn, sent)) = subscribers.find_map(|(conn, served)| {
                Some((
                    *conn,
                    served.sent.as_mut().filter(|sent| sent.index < limit)?,
                ))
            }) else {
                return;
            };
            let previous = *sent;
            let indexes = (previous.index.0 + 1..=limit.0).take(BATCH_ENTRIES);
            let entries = indexes.map_while(|index| process.log.entry(Index(index)));
            let entries: Vec<Entry> = entries.cloned().collect();
            let Some(last) = entries.last() else {
                self.send_core(proc, conn, Packet::FeedReply(Reply::Released));
                self.close_subscriber(proc, conn);
                continue;
            };
            *sent = last.position;
            self.count_fed_entries(proc, conn, entries.len() as u64);
            let reply = Reply::Entries { previous, entries };
            self.send_core(proc, conn, Packet::FeedReply(reply));
        }
    }

    fn count_fed_entries(&mut self, source: ProcRef, conn: ConnId, count: u64) {
        self.report.feed_entries += count;
        let subscriber = self.net.conns.get(&conn).map(|conn| conn.ends[0]);
        let group = |end: End| self.profile.group_at(self.site_of(end)?);
        if let (Some(to), false) = (subscriber.and_then(group), self.is_never_promoted(source)) {
            self.groups[to].entries_from_home += count;
        }
    }

    /// Closes the connections that read a state which is about to be replaced.
    pub(super) fn revoke_fed_snapshots(&mut self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let readers = process
            .snapshots
            .keys()
            .chain(process.pending_snapshots.keys());
        let fed = readers.filter(|conn| process.subscribers.contains_key(conn));
        for conn in fed.copied().collect::<Vec<ConnId>>() {
            self.close_subscriber(proc, conn);
        }
    }

    fn close_subscriber(&mut self, proc: ProcRef, conn: ConnId) {
        if let Some(process) = self.proc_mut(proc) {
            process.forget_receiver(conn);
        }
        self.close_session(proc, conn);
    }
}
