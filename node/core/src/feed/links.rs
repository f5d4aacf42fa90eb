//! A subscriber's connections: which source to use, when to leave it, and when to return to a
//! preferred one. One link feeds the node, and at most one more probes another source.

use super::limits::{
    ATTACHED_WITHIN, DETACHED_AFTER, DIAL_MEMBER_TIMEOUT, DIAL_TIMEOUT, FALLBACK_AFTER,
    MEMBERS_ONLY_FOR, PING_EVERY, PROBE_EVERY, REDIAL_MAX, REDIAL_MIN, SILENT_AFTER, STABLE_AFTER,
};
use super::{Failure, Output, Request, Source, SourceKind, SourceState, Subscribe};
use crate::backoff::Backoff;
use crate::ids::{Index, Micros, SessionId};

/// How far a connection has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Dialing,
    /// The handshake is due.
    Connected,
    /// The handshake is unanswered.
    Subscribed,
    Streaming,
    Snapshot,
}

/// A connection to a source.
#[derive(Debug)]
pub(crate) struct Link {
    pub session: SessionId,
    pub source: Source,
    pub phase: Phase,
    /// When the phase began.
    pub since: Micros,
    /// A snapshot has begun to arrive.
    pub restored: bool,
    heard_at: Micros,
    ping_due: Micros,
    /// When the source last had contact with a serving primary, but at least when it was dialed.
    attached_at: Micros,
}

impl Link {
    pub fn enter(&mut self, phase: Phase, now: Micros) {
        (self.phase, self.since, self.heard_at) = (phase, now, now);
    }

    pub fn is_accepted(&self) -> bool {
        matches!(self.phase, Phase::Streaming | Phase::Snapshot)
    }

    fn is_detached(&self, now: Micros) -> bool {
        now.since(self.attached_at) >= DETACHED_AFTER
    }

    fn timeout(&self, now: Micros) -> Option<Failure> {
        let (limit, what) = match (self.phase, self.source.kind) {
            (Phase::Dialing, SourceKind::Member) => (DIAL_MEMBER_TIMEOUT, "no connection within"),
            (Phase::Dialing, _) => (DIAL_TIMEOUT, "no connection within"),
            _ => (SILENT_AFTER, "silent for"),
        };
        let expired = now.since(self.heard_at) >= limit;
        expired.then(|| Failure::unreachable(format!("{what} {} ms", limit.as_millis())))
    }
}

fn is_attached(state: &SourceState) -> bool {
    state.silent.is_some_and(|silent| silent < ATTACHED_WITHIN)
}

/// The sources and the connections to them.
#[derive(Debug)]
pub(crate) struct Links {
    sources: Vec<Source>,
    /// The latest failure of each source that has not worked since.
    failures: Vec<(Source, Failure)>,
    main: Option<Link>,
    /// The rank of the next source to dial.
    next: usize,
    dial_due: Micros,
    backoff: Backoff,
    /// When the first sources became known.
    listed_at: Option<Micros>,
    probe: Option<Link>,
    /// The rank of the next source to probe.
    next_probe: usize,
    probe_due: Micros,
    /// An attached source that could replace a detached one, and since when it has answered.
    fallback: Option<(Source, Micros)>,
    last_session: u64,
    outputs: Vec<Output>,
}

impl Links {
    pub fn new() -> Self {
        Self {
            sources: Vec::new(),
            failures: Vec::new(),
            main: None,
            next: 0,
            dial_due: Micros(0),
            backoff: Backoff::new(REDIAL_MIN, REDIAL_MAX),
            listed_at: None,
            probe: None,
            next_probe: 0,
            probe_due: Micros(0),
            fallback: None,
            last_session: 0,
            outputs: Vec::new(),
        }
    }

    pub fn drain(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// The link that feeds this node, or is about to.
    pub fn main(&self) -> Option<&Link> {
        self.main.as_ref()
    }

    pub fn main_mut(&mut self) -> Option<&mut Link> {
        self.main.as_mut()
    }

    /// The most serious failure, and of those the one of the least preferred source, which is the
    /// closest to the primary.
    pub fn worst_failure(&self) -> Option<&(Source, Failure)> {
        let failures = self.failures.iter();
        failures.max_by_key(|(source, failure)| (failure.kind, self.rank(source)))
    }

    fn rank(&self, source: &Source) -> Option<usize> {
        self.sources.iter().position(|listed| listed == source)
    }

    fn link_mut(&mut self, session: SessionId) -> Option<&mut Link> {
        let mut links = self.main.iter_mut().chain(&mut self.probe);
        links.find(|link| link.session == session)
    }

    /// Replaces the sources. A link to one that is still listed stays open.
    pub fn set_sources(&mut self, now: Micros, sources: Vec<Source>) {
        if sources == self.sources {
            return;
        }
        for slot in [&mut self.main, &mut self.probe] {
            if let Some(link) = slot.take_if(|link| !sources.contains(&link.source)) {
                self.outputs.push(Output::Close(link.session));
            }
        }
        self.failures.retain(|(source, _)| sources.contains(source));
        self.sources = sources;
        self.listed_at.get_or_insert(now);
        (self.next, self.dial_due, self.fallback) = (0, now, None);
    }

    pub fn on_connected(&mut self, now: Micros, session: SessionId) {
        if let Some(link) = self.link_mut(session) {
            link.enter(Phase::Connected, now);
        }
    }

    pub fn on_alive(&mut self, now: Micros, session: SessionId) {
        if let Some(link) = self.link_mut(session) {
            link.heard_at = now;
        }
    }

    /// Records the main source's state, which it sent no earlier than `at`.
    pub fn on_state(&mut self, at: Micros, state: &SourceState) {
        let Some(link) = &mut self.main else { return };
        if let Some(silent) = state.silent {
            link.attached_at = link.attached_at.max(at.since(silent));
        }
        if link.is_accepted() {
            // While a primary's entries arrive, whatever other sources said is their own fault.
            let attached = is_attached(state);
            self.failures
                .retain(|(source, _)| !attached && *source != link.source);
        }
    }

    /// Closes a link, and moves on to the next source.
    pub fn fail(&mut self, now: Micros, session: SessionId, failure: Failure) {
        let source = if let Some(link) = self.probe.take_if(|link| link.session == session) {
            self.fallback.take_if(|(source, _)| *source == link.source);
            link.source
        } else if let Some(link) = self.main.take_if(|link| link.session == session) {
            let streamed = link.phase == Phase::Streaming && now.since(link.since) >= STABLE_AFTER;
            if streamed || link.restored {
                self.backoff.reset();
                (self.next, self.dial_due) = (0, now.plus(REDIAL_MIN));
            }
            self.close_probe();
            link.source
        } else {
            return;
        };
        self.outputs.push(Output::Close(session));
        self.record_failure(source, failure);
    }

    fn record_failure(&mut self, source: Source, failure: Failure) {
        self.failures.retain(|(known, _)| *known != source);
        self.failures.push((source, failure));
    }

    fn close_probe(&mut self) {
        let closed = self.probe.take().map(|link| Output::Close(link.session));
        self.outputs.extend(closed);
        self.fallback = None;
    }

    /// Replaces the main link with a new one to `source`.
    pub fn switch_to(&mut self, now: Micros, source: &Source) {
        let closed = self.main.take().map(|link| Output::Close(link.session));
        self.outputs.extend(closed);
        self.close_probe();
        (self.next, self.dial_due) = (self.rank(source).unwrap_or_default(), now);
    }

    /// Handles a probed source that would accept this node, with a snapshot if `resyncs`.
    pub fn on_probe_accepted(
        &mut self,
        now: Micros,
        session: SessionId,
        resyncs: bool,
        state: &SourceState,
    ) {
        let Some(Link { source, .. }) = self.probe.take_if(|link| link.session == session) else {
            return;
        };
        self.outputs.push(Output::Close(session));
        self.failures.retain(|(known, _)| *known != source);
        let Some(main) = &self.main else { return };
        let attached = is_attached(state);
        let detached = main.is_detached(now);
        let is_member = source.kind == SourceKind::Member;
        // A snapshot is neither started nor moved just to use another node at the same distance.
        let is_cheap = if main.phase == Phase::Streaming {
            !resyncs
        } else {
            is_member
        };
        let preferred = self.rank(&source) < self.rank(&main.source);
        if preferred && is_cheap && (attached || (detached && is_member)) {
            self.switch_to(now, &source);
        } else if attached && detached {
            let (_, since) = self.fallback.get_or_insert((source.clone(), now));
            if now.since(*since) >= FALLBACK_AFTER {
                self.switch_to(now, &source);
            }
        }
    }

    /// Sends the handshakes that are due. The main link's waits until the log is `settled`, because
    /// the answer is valid only for an unchanged log and state.
    pub fn subscribe(&mut self, now: Micros, settled: bool, describe: impl Fn(bool) -> Subscribe) {
        let main = self.main.as_mut().filter(|_| settled);
        for (link, probe) in [(main, false), (self.probe.as_mut(), true)] {
            if let Some(link) = link.filter(|link| link.phase == Phase::Connected) {
                link.enter(Phase::Subscribed, now);
                let request = Request::Subscribe(describe(probe));
                self.outputs.push(Output::Send(link.session, request));
            }
        }
    }

    /// Times links out, pings, and dials. `commit` is the node's commit index.
    pub fn tick(&mut self, now: Micros, commit: Index) {
        let links = [&self.main, &self.probe];
        let expired = links.map(|link| {
            let link = link.as_ref()?;
            Some((link.session, link.timeout(now)?))
        });
        for (session, failure) in expired.into_iter().flatten() {
            self.fail(now, session, failure);
        }
        for link in self.main.iter_mut().chain(&mut self.probe) {
            if link.phase != Phase::Dialing && now >= link.ping_due {
                link.ping_due = now.plus(PING_EVERY);
                let ping = Request::Ping {
                    sent_at: now,
                    commit,
                };
                self.outputs.push(Output::Send(link.session, ping));
            }
        }
        if self.main.is_some() {
            self.probe_next(now);
        } else if now >= self.dial_due {
            self.dial_next(now, commit == Index(0));
        }
    }

    fn dial_next(&mut self, now: Micros, is_empty: bool) {
        let is_member = |source: &Source| source.kind == SourceKind::Member;
        let members_only = is_empty
            && self.sources.iter().any(is_member)
            && now.since(self.listed_at.unwrap_or(now)) < MEMBERS_ONLY_FOR;
        while let Some(source) = self.sources.get(self.next).cloned() {
            self.next += 1;
            if source.address.is_empty() {
                self.record_failure(source, Failure::unreachable("it has no address yet"));
            } else if is_member(&source) || !members_only {
                self.main = Some(self.dial(now, source));
                (self.next_probe, self.probe_due) = (0, now.plus(PROBE_EVERY));
                return;
            }
        }
        (self.next, self.dial_due) = (0, now.plus(self.backoff.next_delay()));
    }

    /// Probes the sources that are preferred to the current one, or all of them if it is detached.
    fn probe_next(&mut self, now: Micros) {
        let Some(main) = &self.main else { return };
        let detached = main.is_detached(now);
        if !detached {
            self.fallback = None;
        }
        if self.probe.is_some() || now < self.probe_due || main.phase == Phase::Dialing {
            return;
        }
        let current = self.rank(&main.source).unwrap_or_default();
        let is_worthwhile = |(rank, source): &(usize, &Source)| {
            let is_other = *rank != current || source.kind == SourceKind::Remote;
            !source.address.is_empty() && (*rank < current || (detached && is_other))
        };
        let mut remaining = self.sources.iter().enumerate().skip(self.next_probe);
        if let Some((rank, source)) = remaining.find(is_worthwhile) {
            let source = source.clone();
            self.next_probe = rank + 1;
            self.probe = Some(self.dial(now, source));
        } else {
            (self.next_probe, self.probe_due) = (0, now.plus(PROBE_EVERY));
        }
    }

    fn dial(&mut self, now: Micros, source: Source) -> Link {
        self.last_session += 1;
        let session = SessionId(self.last_session);
        self.outputs.push(Output::Dial(session, source.clone()));
        Link {
            session,
            source,
            phase: Phase::Dialing,
            since: now,
            restored: false,
            heard_at: now,
            ping_due: now,
            attached_at: now,
        }
    }
}
