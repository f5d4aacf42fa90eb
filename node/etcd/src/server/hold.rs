//! Keeps the socket of a client that does not fit, and nothing else, so that the client does not dial again.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use standby_interface::{Slot, Stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};

use crate::memory::{Memory, Pressure};

/// For how long an unanswered connection is held. Its client's next one competes with newcomers, so it is long.
const HOLD: Duration = Duration::from_mins(10);
/// After a trial, a client has no timeout of its own, so it is held this long for each other held one. Their
/// redials then take half of the tokens that return, and the clients take turns.
const HOLD_PER_CLIENT: Duration = Duration::from_secs(2);
/// gRPC's timeout for a connection, after which an unanswered client would dial again.
const HOLD_MIN: Duration = Duration::from_secs(20);
const HOLD_POLL: Duration = Duration::from_secs(1);
/// What a client may still send after its trial. That is enough to acknowledge the settings in a TLS record.
const AFTER_TRIAL_BYTES: usize = 40;

/// Holds a connection that has had no answer, until the shortage has ended or its client closes it.
pub(super) async fn unanswered(memory: Memory, stream: Box<dyn Stream>, slot: Slot) {
    hold(&memory, stream, slot, (HOLD, usize::MAX)).await;
}

/// Holds a connection after its trial. Its client takes it for a working one, so a further call closes it, and
/// fails at once. Returns whether that happened.
pub(super) async fn after_trial(memory: &Memory, stream: Box<dyn Stream>, slot: Slot) -> bool {
    let others = u32::try_from(memory.held_count()).unwrap_or(u32::MAX);
    let time = (HOLD_PER_CLIENT * others).max(HOLD_MIN);
    hold(memory, stream, slot, (time, AFTER_TRIAL_BYTES)).await
}

async fn hold(
    memory: &Memory,
    mut stream: Box<dyn Stream>,
    slot: Slot,
    (time, bytes_max): (Duration, usize),
) -> bool {
    let (_held, end, mut discarded) = (memory.count_held(), Instant::now() + time, [0; 256]);
    let mut received = 0_usize;
    while memory.pressure() >= Pressure::Short && Instant::now() < end {
        if received > bytes_max {
            return true;
        }
        let read = timeout(HOLD_POLL, stream.read(&mut discarded));
        match slot.eviction().run_until_cancelled_owned(read).await {
            None | Some(Ok(Ok(0) | Err(_))) => break,
            Some(Ok(Ok(bytes))) => received = received.saturating_add(bytes),
            Some(Err(_)) => {}
        }
    }
    false
}

/// A socket that stays open when the TLS and HTTP state around one of its clones is dropped.
#[derive(Clone)]
pub(super) struct SharedSocket(Arc<Mutex<Box<dyn Stream>>>);

impl SharedSocket {
    pub(super) fn new(stream: Box<dyn Stream>) -> Self {
        Self(Arc::new(Mutex::new(stream)))
    }
}

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(context, buffer)
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(context, data)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
