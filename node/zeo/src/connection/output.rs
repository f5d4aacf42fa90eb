//! A connection's unwritten replies, within the node's memory budget.
//!
//! Small messages are encoded at once. A large one is only queued as a [`Build`], which runs when the
//! connection has written everything before it and has reserved the memory. If its client then falls
//! behind while others wait, the bytes are dropped, and built again when the client continues.
//!
//! A build that is larger than a batch, or finds no free memory, first waits for a [`Turn`]. Turns
//! limit how many such builds run at once on the node.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use parking_lot::Mutex;
use standby_interface::budget::{
    Client, Eviction, Holder, Pace, Priority, Registration, Reservation, Turn,
};
use standby_interface::{Limit, Stream};
use standby_zeo_protocol::{Encoding, Oid, Tid};
use standby_zeo_store::{Committed, Reader};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::Outcome;
use crate::errors::Failure;
use crate::limits::{
    BATCH_BYTES, MESSAGE_OVERHEAD_BYTES, SUSPENSION_MAX, TURN_TIMEOUT, UNRESERVED_BYTES,
};
use crate::pools::{Pool, Pools, Share};

/// Appends messages to a buffer, and gives the same bytes each time. It may block.
pub(super) type Build = Arc<dyn Fn(&mut Meter, &mut BytesMut) -> Metered + Send + Sync>;

/// The result of work whose memory a [`Meter`] counts.
pub(super) type Metered<T = ()> = Result<T, Stopped>;

/// Why a [`Build`] did not finish.
pub(super) enum Stopped {
    /// The build must run again in a turn, with at least this much memory.
    NeedsMemory(usize),
    Failed(Failure),
}

impl<E: Into<Failure>> From<E> for Stopped {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// The result of a [`Build`].
struct Built {
    bytes: Bytes,
    memory: Reservation,
    checksum: u32,
}

/// Counts the memory of a [`Build`] before it is allocated.
pub(super) struct Meter {
    memory: Reservation,
    has_turn: bool,
    record_bytes_max: u64,
    bytes: usize,
}

impl Meter {
    /// Counts `bytes` of data, and as much again for their encoding.
    pub(super) fn add(&mut self, bytes: usize) -> Metered {
        self.bytes += 2 * bytes;
        let reserved = self.bytes as u64;
        let fits = match self.has_turn {
            _ if self.bytes <= 2 * UNRESERVED_BYTES => true,
            false if self.bytes > 2 * BATCH_BYTES => false,
            false => self.memory.try_grow_to(reserved, Priority::High),
            true => self.memory.try_grow_to(reserved, Priority::Low),
        };
        fits.ok_or(Stopped::NeedsMemory(self.bytes))
    }

    /// Counts the record that `oid` has at `tid`, or refuses it if it can never fit.
    pub(super) fn add_record(&mut self, reader: &Reader, oid: Oid, tid: Tid) -> Metered {
        let Some(revision) = reader.revision(oid, tid)? else {
            return Ok(());
        };
        revision.check_size(oid, self.record_bytes_max)?;
        self.add(revision.size as usize)
    }

    /// The capacity in which the encoding fits without being moved.
    pub(super) const fn encoded_bytes(&self) -> usize {
        self.bytes / 2 + MESSAGE_OVERHEAD_BYTES
    }

    /// Requires a turn for a read that visits many records. It counts just more than a build may use
    /// without one.
    pub(super) fn add_scan(&mut self) -> Metered {
        self.add(BATCH_BYTES + 1)
    }
}

enum Part {
    Encoded(Bytes),
    /// A build, and the size of its data if that is known.
    Built(Build, usize),
    /// Commits that are not encoded yet, and the size that their invalidations will have. They take little
    /// memory, because all connections share their oids.
    Invalidations(Vec<Committed>, usize),
}

pub(super) struct Output {
    /// The messages after `parts`.
    pub(super) buffer: BytesMut,
    parts: VecDeque<Part>,
    /// Covers the buffer while there are no parts.
    memory: Reservation,
    /// Counts the buffer among the batches until it has been written.
    batch: Share,
    pools: Arc<Pools>,
    client: Client,
    writing: Arc<Writing>,
    _registration: Registration,
}

/// The large part that is being written.
struct Writing {
    unsent: Mutex<Unsent>,
    /// Closes the connection if a part is evicted that cannot be built again. `None` without a memory
    /// limit, in which case such a part is kept and only its reservation is released.
    aborted: Option<CancellationToken>,
}

#[derive(Default)]
struct Unsent {
    bytes: Bytes,
    memory: Option<Reservation>,
    /// How its memory can be taken back; `None` for a batch, which keeps no turn from its memory.
    eviction: Option<Eviction>,
    pace: Pace,
}

impl Holder for Writing {
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64 {
        let unsent = self.unsent.lock();
        let applies = unsent.eviction == Some(eviction) && unsent.pace.allows(eviction, now);
        match &unsent.memory {
            Some(memory) if applies => memory.bytes(),
            _ => 0,
        }
    }

    fn evict(&self, eviction: Eviction) {
        let mut unsent = self.unsent.lock();
        // The connection may have moved on to another part.
        if unsent.eviction != Some(eviction) || unsent.memory.is_none() {
            return;
        }
        if eviction == Eviction::Release {
            // A few bytes are kept, because writing them shows when the client reads again.
            let kept = unsent.bytes.len().min(UNRESERVED_BYTES);
            unsent.bytes = Bytes::copy_from_slice(&unsent.bytes[..kept]);
        } else if let Some(aborted) = &self.aborted {
            aborted.cancel();
        }
        unsent.memory = None;
    }
}

/// Where the output is written.
pub(super) struct Sink<'a> {
    pub(super) stream: &'a mut Box<dyn Stream>,
    /// The pool in which the connection's current request has reserved memory. Others may wait for that
    /// memory, so a write then has the pool's shorter timeout.
    pub(super) request_pool: Option<&'a Pool>,
}

impl Output {
    pub(super) fn new(memory: &Arc<Pools>) -> Self {
        let writing = Arc::new(Writing {
            unsent: Mutex::default(),
            aborted: memory.shares.is_limited.then(CancellationToken::new),
        });
        let holder = Arc::downgrade(&writing);
        Self {
            buffer: BytesMut::new(),
            parts: VecDeque::new(),
            memory: memory.replies.reservation(),
            batch: Share::default(),
            pools: Arc::clone(memory),
            client: memory.replies.client(),
            _registration: memory.replies.register(holder),
            writing,
        }
    }

    /// Reserves memory for adding `bytes` to the buffer, and returns whether they fit.
    pub(super) fn has_room(&mut self, bytes: usize) -> bool {
        let total = self.buffer.len() + bytes;
        let rounded = total.next_multiple_of(UNRESERVED_BYTES);
        let reserved = 2 * rounded as u64;
        self.parts.is_empty()
            && (total <= UNRESERVED_BYTES
                || (total <= BATCH_BYTES
                    && self.pools.batches.try_grow(&mut self.batch, rounded)
                    && self.memory.try_grow_to(reserved, Priority::Low)))
    }

    /// Reserves memory for a full batch if there is any, and returns how much may be added.
    pub(super) fn room(&mut self) -> usize {
        let rest = |total: usize| total.saturating_sub(self.buffer.len());
        let batch = rest(BATCH_BYTES);
        let unreserved = rest(UNRESERVED_BYTES);
        if self.has_room(batch) {
            batch
        } else {
            unreserved
        }
    }

    fn push(&mut self, part: Part) {
        if !self.buffer.is_empty() {
            let encoded = std::mem::take(&mut self.buffer).freeze();
            self.parts.push_back(Part::Encoded(encoded));
        }
        self.parts.push_back(part);
    }

    pub(super) fn defer(&mut self, build: Build, expected_bytes: usize) {
        self.push(Part::Built(build, expected_bytes));
    }

    /// Adds a commit's invalidation, and returns by how much the buffer grew.
    pub(super) fn invalidate(&mut self, encoding: Encoding, commit: Committed) -> usize {
        let bytes = MESSAGE_OVERHEAD_BYTES + commit.oids.len() * (size_of::<Oid>() + 2);
        if self.has_room(bytes) {
            let before = self.buffer.len();
            encode_invalidation(encoding, &mut self.buffer, &commit);
            return self.buffer.len() - before;
        }
        match self.parts.back_mut() {
            Some(Part::Invalidations(commits, total))
                if self.buffer.is_empty() && *total + bytes <= BATCH_BYTES =>
            {
                commits.push(commit);
                *total += bytes;
            }
            _ => self.push(Part::Invalidations(vec![commit], bytes)),
        }
        0
    }

    /// Waits for a turn. The output must be empty, because its memory cannot be evicted meanwhile.
    pub(super) async fn turn(&self, bytes: usize) -> Outcome<(Turn, Reservation)> {
        let granted = timeout(TURN_TIMEOUT, self.client.turn(bytes as u64)).await;
        granted.map_err(|_| no_memory())
    }

    /// Waits for the memory of a reply of `bytes` that cannot be built again. The output must be empty, and the
    /// reply must follow without another wait.
    pub(super) async fn reserve(&mut self, bytes: usize) -> Outcome {
        if !self.memory.try_grow_to(2 * bytes as u64, Priority::Low) {
            (_, self.memory) = self.turn(2 * bytes).await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, sink: &mut Sink<'_>, encoding: Encoding) -> Outcome {
        let batch = std::mem::take(&mut self.batch);
        while let Some(part) = self.parts.pop_front() {
            let (build, expected_bytes): (Build, _) = match part {
                Part::Encoded(bytes) => {
                    self.write_encoded(sink, bytes, &batch).await?;
                    continue;
                }
                Part::Built(build, bytes) => (build, bytes),
                Part::Invalidations(commits, bytes) => {
                    let build: Build = Arc::new(move |meter, out| {
                        meter.add(bytes)?;
                        for commit in &commits {
                            encode_invalidation(encoding, out, commit);
                        }
                        Ok(())
                    });
                    (build, bytes)
                }
            };
            self.memory.resize(0);
            self.write_built(sink, build, expected_bytes).await?;
        }
        if self.buffer.capacity() > UNRESERVED_BYTES {
            let bytes = std::mem::take(&mut self.buffer).freeze();
            return self.write_encoded(sink, bytes, &batch).await;
        }
        self.memory.resize(0);
        if !self.buffer.is_empty() {
            let written = async {
                sink.stream.write_all(&self.buffer).await?;
                sink.stream.flush().await
            };
            self.writing
                .within_timeout(sink.request_pool, written)
                .await?;
            self.buffer.clear();
        }
        Ok(())
    }

    async fn write_encoded(&mut self, sink: &mut Sink<'_>, bytes: Bytes, batch: &Share) -> Outcome {
        let memory = std::mem::replace(&mut self.memory, self.client.budget().reservation());
        let is_batch = batch.bytes() > 0 && bytes.len() <= batch.bytes() + MESSAGE_OVERHEAD_BYTES;
        let eviction = (!is_batch).then_some(Eviction::Abort);
        self.writing.write(sink, bytes, memory, eviction).await?;
        Ok(())
    }

    async fn write_built(
        &self,
        sink: &mut Sink<'_>,
        build: Build,
        expected_bytes: usize,
    ) -> Outcome {
        let mut sent = 0;
        let mut window = usize::MAX;
        let mut first_build = None;
        loop {
            let reply = self.build(&build, expected_bytes).await?;
            let size = reply.bytes.len();
            // A pack may have removed the record. The client reconnects and asks again.
            if *first_build.get_or_insert((size, reply.checksum)) != (size, reply.checksum) {
                let why = "a reply changed while the client was too slow to read it";
                return Err(Failure::Closed(why.to_owned()));
            }
            let bytes = match sent {
                0 => reply.bytes,
                _ => copy_window(reply.bytes, sent, window),
            };
            let eviction = Some(Eviction::Release);
            let written = self.writing.write(sink, bytes, reply.memory, eviction);
            let written = written.await?;
            sent += written;
            if sent == size {
                return Ok(());
            }
            // The next window follows the client's speed, so that a slow client holds little memory and a
            // fast one needs few builds.
            window = BATCH_BYTES.max(2 * written);
        }
    }

    /// Runs `build` until it has had enough memory, at first without a turn unless it is known to need one.
    async fn build(&self, build: &Build, expected_bytes: usize) -> Outcome<Built> {
        // A record that can never fit is refused by the build, which must not wait for its memory.
        let record_bytes_max = self.pools.shares.loaded_record_max();
        let needs_turn = expected_bytes > BATCH_BYTES && expected_bytes as u64 <= record_bytes_max;
        let mut needed_bytes = needs_turn.then_some(2 * expected_bytes);
        loop {
            let has_turn = needed_bytes.is_some();
            let build = Arc::clone(build);
            let run = move |memory| {
                let mut meter = Meter {
                    memory,
                    has_turn,
                    bytes: 0,
                    record_bytes_max,
                };
                let mut out = BytesMut::new();
                build(&mut meter, &mut out)?;
                Ok(Built {
                    checksum: crc32c::crc32c(&out),
                    bytes: out.freeze(),
                    memory: meter.memory,
                })
            };
            let attempt = if let Some(bytes) = needed_bytes {
                let (turn, memory) = self.turn(bytes).await?;
                turn.spawn_blocking(move || run(memory))
            } else {
                let permit = timeout(TURN_TIMEOUT, Arc::clone(&self.pools.builds).acquire_owned());
                let permit = permit.await.map_err(|_| no_memory())?;
                let memory = self.client.budget().reservation();
                tokio::task::spawn_blocking(move || {
                    let _permit = permit;
                    run(memory)
                })
            };
            needed_bytes = match attempt.await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(Stopped::NeedsMemory(bytes))) if has_turn => Some(2 * bytes),
                Ok(Err(Stopped::NeedsMemory(bytes))) => Some(bytes),
                Ok(Err(Stopped::Failed(failure))) => return Err(failure),
                Err(panic) => return Err(Failure::Closed(panic.to_string())),
            };
        }
    }
}

fn no_memory() -> Failure {
    Limit::ResponseMemory.record(None);
    Failure::Closed("the node had no memory for a reply".to_owned())
}

/// Copies up to `window` bytes from `from` on, and frees the rest.
#[expect(clippy::needless_pass_by_value, reason = "it frees the bytes")]
fn copy_window(whole: Bytes, from: usize, window: usize) -> Bytes {
    let rest = &whole[from..];
    Bytes::copy_from_slice(&rest[..rest.len().min(window)])
}

fn encode_invalidation(encoding: Encoding, out: &mut BytesMut, commit: &Committed) {
    encoding.one_way(out, "invalidateTransaction", (commit.tid, &commit.oids[..]));
}

impl Writing {
    /// Writes `bytes`, and returns how many were written. That is fewer than all if the budget has taken
    /// their memory back meanwhile.
    async fn write(
        &self,
        sink: &mut Sink<'_>,
        bytes: Bytes,
        mut memory: Reservation,
        eviction: Option<Eviction>,
    ) -> Outcome<usize> {
        memory.resize(bytes.len() as u64);
        let mut pace = Pace::default();
        pace.advance(0, Instant::now());
        *self.unsent.lock() = Unsent {
            bytes,
            memory: Some(memory),
            eviction,
            pace,
        };
        let mut written = 0;
        loop {
            // A step yields the number of bytes that it wrote, or `None` once all are flushed.
            let step = poll_fn(|context| {
                let stream = Pin::new(&mut **sink.stream);
                let mut unsent = self.unsent.lock();
                if unsent.bytes.is_empty() {
                    *unsent = Unsent::default();
                    return stream.poll_flush(context).map_ok(|()| None);
                }
                let count = ready!(stream.poll_write(context, &unsent.bytes))?;
                if count == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                unsent.bytes.advance(count);
                unsent.pace.advance(count, Instant::now());
                Poll::Ready(Ok(Some(count)))
            });
            match self.within_timeout(sink.request_pool, step).await? {
                None => return Ok(written),
                Some(count) => written += count,
            }
        }
    }

    async fn within_timeout<T>(
        &self,
        request_pool: Option<&Pool>,
        write: impl Future<Output = io::Result<T>>,
    ) -> Outcome<T> {
        let expired = async {
            match request_pool {
                Some(pool) => pool.expire(Instant::now()).await,
                None => sleep(SUSPENSION_MAX).await,
            }
        };
        let aborted = async {
            match &self.aborted {
                Some(aborted) => aborted.cancelled().await,
                None => std::future::pending().await,
            }
        };
        let is_aborted = || {
            self.aborted
                .as_ref()
                .is_some_and(CancellationToken::is_cancelled)
        };
        let result = tokio::select! {
            biased;
            result = write, if !is_aborted() => result,
            () = expired => {
                Limit::SlowClient.record(None);
                Err(io::ErrorKind::TimedOut.into())
            }
            () = aborted => {
                Limit::SlowClient.record(None);
                Err(io::Error::other("the client reads too slowly, and memory is short"))
            }
        };
        result.map_err(|error| Failure::Closed(format!("cannot write: {error}")))
    }
}
