//! One client connection: reads calls, dispatches them, and interleaves replies with invalidations.
//!
//! A connection reads the store as of the last commit that it has sent to its client. So a reply is
//! never older than an invalidation before it, and no lock is held during a read.

mod admin;
mod arguments;
mod downloads;
mod draft;
mod handshake;
mod iterators;
mod link;
mod listings;
mod loads;
mod merge;
mod output;
mod pending_undo;
mod session;
mod top;
mod undo;
mod vote;
mod writes;

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use standby_diagnosis::top::Source;
use standby_interface::{Limit, Slot, Stream};
use standby_zeo_protocol::{Call, Dict, Encode, Message, Tid, Value};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::arguments::Arguments;
use self::downloads::Download;
use self::iterators::Iterators;
use self::link::Link;
use self::loads::QueuedLoad;
use self::writes::Open;
use crate::commit::ClientId;
use crate::errors::Failure;
use crate::event_log::Severity;
use crate::invalidations::{Mailbox, Subscription};
use crate::limits::{
    BACKGROUND_CALLS_MAX, BATCH_ITEMS, FINISHES_MAX, ID_BYTES_MAX, INVALIDATION_DELAY,
    LAST_REPLIES_TIMEOUT, MESSAGE_BYTES_MAX, UNREGISTERED_MESSAGE_BYTES_MAX,
};
use crate::shared::Shared;
use crate::term::{Participant, TIMED_OUT, Term};

type Outcome<T = ()> = Result<T, Failure>;

/// A call's result; `None` if the handler replies by itself, now or later.
type Reply = Option<Value>;

/// Replies to a call that ran in the background.
type Answer = Box<dyn FnOnce(&mut Connection) -> Outcome + Send>;

const NONE: Reply = Some(Value::None);

struct Connection {
    shared: Arc<Shared>,
    id: ClientId,
    link: Link,
    source: Arc<Source>,
    /// The peer's address, preceded by the label that the client has set.
    label: String,
    mailbox: Arc<Mailbox>,
    /// Present on the read-write port.
    participant: Option<Participant>,
    /// Present after `register`.
    subscription: Option<Subscription>,
    writable: bool,
    /// The last commit that the client has been sent. Reads do not see later ones.
    seen: Tid,
    /// The last commit taken from the subscription.
    delivered: Tid,
    /// When the invalidations in the output must be written.
    held_until: Option<Instant>,
    /// A call that must wait. No input is read meanwhile.
    stalled: Option<Call>,
    loads: VecDeque<QueuedLoad>,
    open: Option<Open>,
    /// Whether `open` is set. The socket reads this to choose its timeout.
    in_transaction: Arc<AtomicBool>,
    /// Queued commits, with the message IDs of their `tpc_finish` calls.
    finishing: VecDeque<(Tid, Value)>,
    iterators: Iterators,
    downloads: VecDeque<Download>,
    background: FuturesUnordered<AbortOnDropHandle<Answer>>,
}

/// Serves a client until it disconnects, the server stops, or `term` ends.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    term: Option<Arc<Term>>,
    stream: Box<dyn Stream>,
    peer: String,
    slot: &Slot,
    in_transaction: Arc<AtomicBool>,
) {
    let ended = term
        .as_ref()
        .map_or(&shared.stopped, |term| &term.ended)
        .clone();
    let source = shared.top.source(peer.clone());
    let stream = Box::new(source.meter(stream));
    let greeted = ended.run_until_cancelled(handshake::greet(&shared, stream, &peer));
    let greeted = slot.eviction().run_until_cancelled(greeted).await;
    // There is no link if the client was evicted, the term has ended or the greeting has failed.
    let Some(link) = greeted.flatten().flatten() else {
        return;
    };
    slot.identify();
    let Ok(_client) = Arc::clone(&shared.connection_slots).try_acquire_owned() else {
        Limit::Connections.record(peer.parse().ok());
        return shared.metrics.refused_connections.inc();
    };
    let id = shared.new_client_id();
    let mailbox = Arc::new(Mailbox::default());
    let mut connection = Connection {
        participant: term.map(|term| term.join(id, &mailbox, Some(&source))),
        mailbox: Arc::clone(&mailbox),
        label: peer,
        shared,
        id,
        link,
        source,
        subscription: None,
        writable: false,
        seen: Tid::ZERO,
        delivered: Tid::ZERO,
        held_until: None,
        stalled: None,
        loads: VecDeque::new(),
        open: None,
        in_transaction,
        finishing: VecDeque::new(),
        iterators: Iterators::default(),
        downloads: VecDeque::new(),
        background: FuturesUnordered::new(),
    };
    let why = tokio::select! {
        biased;
        () = mailbox.closing.cancelled() => Failure::Closed(mailbox.close_reason().to_owned()),
        () = ended.cancelled() => Failure::Closed("this node stopped serving".to_owned()),
        Err(why) = connection.run() => why,
    };
    connection.log_end(&why);
    connection.abort();
    if matches!(why, Failure::Protocol(_)) {
        // The earlier replies may explain the error.
        let _ = timeout(LAST_REPLIES_TIMEOUT, connection.link.flush()).await;
    }
}

impl Connection {
    /// Returns only with the reason to close.
    async fn run(&mut self) -> Outcome {
        loop {
            self.deliver()?;
            if self.mailbox.granted.take() {
                self.resume_vote().await?;
            }
            let more_input = self.handle_input().await?;
            let in_transaction = self.open.is_some() || !self.finishing.is_empty();
            self.in_transaction.store(in_transaction, Ordering::Relaxed);
            self.answer_loads().await?;
            self.continue_download().await?;
            let held_until = self.flush_or_hold().await?;
            if more_input {
                continue;
            }
            let may_read = self.stalled.is_none();
            let busy = !self.downloads.is_empty()
                || self
                    .stalled
                    .as_ref()
                    .is_some_and(|call| !self.must_wait(call));
            let runnable = async {
                match held_until {
                    _ if busy => {}
                    Some(deadline) => sleep_until(deadline).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(answer) = self.background.next() => {
                    self.deliver()?;
                    let answer = answer.map_err(|error| Failure::Closed(error.to_string()))?;
                    answer(self)?;
                }
                read = self.link.read(), if may_read => read?,
                () = self.mailbox.wake.notified() => {}
                () = runnable => {}
            }
        }
    }

    /// Handles the buffered messages. Returns true if it stopped only to write the output.
    async fn handle_input(&mut self) -> Outcome<bool> {
        while !self.link.is_full() && self.loads.len() < BATCH_ITEMS {
            let call = match self.stalled.take() {
                Some(call) => call,
                None => match self.next_message()? {
                    None => return Ok(false),
                    Some(Message::Heartbeat) => continue,
                    Some(Message::Call(call)) => call,
                    Some(Message::Reply { .. }) => {
                        return Err(Failure::Protocol("the client sent a reply".to_owned()));
                    }
                },
            };
            if self.must_wait(&call) {
                self.stalled = Some(call);
                return Ok(false);
            }
            match self.dispatch(&call).await {
                // The client does not listen for the result, and must not assume success.
                Err(failure @ Failure::Raise(_)) if call.one_way => {
                    let method = String::from_utf8_lossy(&call.method);
                    return Err(Failure::Protocol(format!("{method} failed: {failure}")));
                }
                result if call.one_way => drop(result?),
                result => self.answer(&call.id, result)?,
            }
            self.link.release_input();
        }
        Ok(true)
    }

    fn next_message(&mut self) -> Outcome<Option<Message>> {
        if self.subscription.is_none() {
            return self.link.next_message(UNREGISTERED_MESSAGE_BYTES_MAX);
        }
        let fitting = usize::try_from(self.shared.memory.shares.stored_record_max());
        let bytes_max = fitting.unwrap_or(usize::MAX).min(MESSAGE_BYTES_MAX);
        if !self.refuse_record_above(bytes_max) {
            return Ok(None);
        }
        self.link.next_message(bytes_max)
    }

    /// Whether a call must wait for a vote in the lock's queue, or for a bounded queue to shrink.
    fn must_wait(&self, call: &Call) -> bool {
        let voting = self.open.as_ref().is_some_and(Open::is_waiting);
        match &call.method[..] {
            b"tpc_begin" => voting || self.finishing.len() >= FINISHES_MAX,
            // Without a transaction it closes the connection, so earlier commits are answered first.
            b"tpc_finish" => voting || (self.open.is_none() && !self.finishing.is_empty()),
            b"sendBlob" => self.downloads.len() >= BACKGROUND_CALLS_MAX,
            b"pack" | b"pack_days" | b"check_blob" | b"undoLog" | b"undoInfo" | b"top" => {
                self.background.len() >= BACKGROUND_CALLS_MAX
            }
            _ => false,
        }
    }

    fn check_allowed(&self, call: &Call) -> Outcome {
        let args = Arguments::of(call);
        let method = &call.method[..];
        if self.subscription.is_none() && method != b"register" {
            return Err(Failure::Protocol(format!(
                "{} was called before register",
                args.method()
            )));
        }
        let transaction = (method == b"tpc_begin").then(|| args.value(0));
        let mut ids = transaction.into_iter().chain([&call.id]);
        if ids.any(|id| id.weight() > ID_BYTES_MAX) {
            return Err(Failure::Protocol(format!(
                "{} has an ID that takes more than {ID_BYTES_MAX} bytes",
                args.method()
            )));
        }
        let replies_itself = matches!(
            method,
            b"loadBefore"
                | b"loadSerial"
                | b"getInvalidations"
                | b"history"
                | b"record_iternext"
                | b"iterator_record_next"
                | b"vote"
                | b"tpc_finish"
                | b"sendBlob"
                | b"pack"
                | b"pack_days"
                | b"check_blob"
                | b"undoLog"
                | b"undoInfo"
                | b"top"
        );
        if replies_itself && call.one_way {
            return Err(Failure::Protocol(format!(
                "{} is not a one-way call",
                args.method()
            )));
        }
        Ok(())
    }

    async fn dispatch(&mut self, call: &Call) -> Outcome<Reply> {
        let args = Arguments::of(call);
        let method = &call.method[..];
        self.check_allowed(call)?;
        self.count_call(call);
        if method == b"loadBefore" {
            return self.load_before(args);
        }
        self.answer_loads().await?;
        match method {
            b"tpc_begin" => self.begin(args),
            b"storea"
            | b"restorea"
            | b"deleteObject"
            | b"checkCurrentSerialInTransaction"
            | b"undoa"
            | b"storeBlobStart"
            | b"storeBlobChunk"
            | b"storeBlobEnd"
            | b"storeBlobShared" => self.change(args).await,
            b"vote" => self.vote(args).await,
            b"tpc_finish" => self.finish(args),
            b"tpc_abort" => self.abort_call(args),
            b"new_oids" => self.new_oids(args).await,
            b"new_oid" => self.new_oid().await,
            b"register" => self.register(args).await,
            b"get_info" => Ok(Some(self.describe(args.value(0).is_true()))),
            b"lastTransaction" => self.catch_up().await.map(|()| Some(self.seen.into())),
            b"ping" => self.catch_up().await.map(|()| NONE),
            b"server_status" => Ok(Some(Value::dict(self.shared.status()))),
            b"set_client_label" => {
                self.set_label(args);
                Ok(NONE)
            }
            b"pack" => self.pack(args),
            b"pack_days" => self.pack_days(args),
            b"set_importing" => self.set_importing(args).await,
            b"check_blob" => self.check_blob(args),
            b"history_status" => self.history_status(args).await,
            b"top" => self.top(args),
            b"getInvalidations" => self.missed_invalidations(args),
            b"loadSerial" => self.load_serial(args).await,
            b"getTid" => self.current_tid(args).await,
            b"record_iternext" => self.next_current_record(args),
            b"history" => self.history(args),
            b"undoLog" | b"undoInfo" => self.undo_log(args),
            b"sendBlob" => self.send_blob(args).await,
            b"iterator_start" => self.iterators.start(args, self.seen, &self.shared),
            b"iterator_next" => self.next_transaction(args).await,
            b"iterator_record_start" => self.iterators.start_records(args, &self.shared),
            b"iterator_record_next" => self.next_record(args).await,
            b"iterator_gc" => self.iterators.close(args),
            _ => Err(Failure::Protocol(format!(
                "unknown method {}",
                args.method()
            ))),
        }
    }

    fn answer(&mut self, id: &Value, result: Outcome<Reply>) -> Outcome {
        match result {
            Ok(None) => {}
            Ok(Some(value)) => self.link.reply(id, value),
            Err(Failure::Raise(exception)) => self.link.error(id, &exception),
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Answers a slow call later, while other calls go on.
    fn answer_later(
        &mut self,
        args: Arguments<'_>,
        result: impl Future<Output = Outcome<Value>> + Send + 'static,
    ) {
        let id = args.id().clone();
        self.in_background(async move {
            let result = result.await.map(Some);
            Box::new(move |connection: &mut Self| connection.answer(&id, result)) as Answer
        });
    }

    /// Runs a call in a task of its own. It then finishes, and releases what it holds, even while the
    /// connection is waiting for a slow client.
    fn in_background(&mut self, answer: impl Future<Output = Answer> + Send + 'static) {
        let task = AbortOnDropHandle::new(tokio::spawn(answer));
        self.background.push(task);
    }

    /// Sends the published commits: the reply for one of this client's, an invalidation for others.
    fn deliver(&mut self) -> Outcome {
        let Some(subscription) = &self.subscription else {
            return Ok(());
        };
        let closed = || Failure::Closed(self.mailbox.close_reason().to_owned());
        let commits = subscription.take().ok_or_else(closed)?;
        // A later primary may commit another transaction under a tid that this one has queued.
        let term_open = || {
            self.participant
                .as_ref()
                .is_some_and(|own| own.term.is_open())
        };
        if !commits.is_empty() && !self.finishing.is_empty() && !term_open() {
            return Err(Failure::Closed("the term ended during a commit".to_owned()));
        }
        for commit in commits {
            self.delivered = commit.tid;
            // Those up to the tid that `register` returned are already known.
            if commit.tid <= self.seen {
                continue;
            }
            self.seen = commit.tid;
            if let Some(draft) = self.open.as_mut().and_then(Open::draft) {
                draft.vote.deliver(&mut draft.transaction, &commit.oids);
            }
            match self.finishing.pop_front_if(|(tid, _)| *tid <= commit.tid) {
                Some((tid, id)) if tid == commit.tid => {
                    self.send_size();
                    self.link.reply(&id, tid);
                    self.shared.metrics.commits.inc();
                }
                Some((tid, _)) => return Err(Failure::Closed(format!("commit {tid} was skipped"))),
                None => self.link.invalidate(commit),
            }
        }
        if self.mailbox.resized.take() {
            self.send_size();
        }
        Ok(())
    }

    fn send_size(&mut self) {
        let info = self.shared.reader.info();
        let fields: [(&str, &dyn Encode); 2] = [("length", &info.objects), ("size", &info.bytes)];
        self.link.notify("info", (Dict(&fields),));
    }

    /// Writes the output, or returns until when it is held. Invalidations wait briefly for a reply
    /// that is about to follow, which spares each commit one write for every other committer.
    async fn flush_or_hold(&mut self) -> Outcome<Option<Instant>> {
        let reply_follows =
            !self.finishing.is_empty() || self.open.as_ref().is_some_and(Open::is_waiting);
        if reply_follows && self.link.has_only_invalidations() {
            let now = Instant::now();
            if now < *self.held_until.get_or_insert(now + INVALIDATION_DELAY) {
                return Ok(self.held_until);
            }
        }
        self.flush().await.map(|()| None)
    }

    async fn flush(&mut self) -> Outcome {
        self.held_until = None;
        self.link.flush().await?;
        if let Some(participant) = &mut self.participant {
            participant.answered(self.finishing.len());
        }
        Ok(())
    }

    fn log(&self, severity: Severity, message: impl std::fmt::Display) {
        self.shared.log.write(severity, &self.label, message);
    }

    fn log_end(&self, why: &Failure) {
        let metrics = &self.shared.metrics;
        if self.mailbox.close_reason() == TIMED_OUT {
            metrics.timeouts.inc();
            let seconds = self.shared.options.transaction_timeout.as_secs_f64();
            let message = format!("Transaction timeout after {seconds} seconds");
            self.log(Severity::Critical, message);
        } else if !matches!(why, Failure::Closed(_)) {
            metrics.protocol_errors.inc();
            self.log(Severity::Warning, format!("closing the connection: {why}"));
        } else if self.subscription.is_some() {
            let during = self.open.as_ref().map_or("", |_| " during a transaction");
            self.log(Severity::Info, format!("disconnected{during}: {why}"));
        }
    }
}
