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

/// For how long a connection is held. Its client's next one competes with newcomers, so it is long.
const HOLD: Duration = Duration::from_mins(10);
const HOLD_POLL: Duration = Duration::from_secs(1);
/// What a client may still send after its trial. That is enough to acknowledge the settings in a TLS record.
const AFTER_TRIAL_BYTES: usize = 40;

/// Holds a connection that has had no answer, until the shortage has ended or its client closes it.
pub(super) async fn unanswered(memory: Memory, stream: Box<dyn Stream>, slot: Slot) {
    hold(&memory, stream, slot, usize::MAX).await;
}

/// Holds a connection after its trial. Its client takes it for a working one, so a further call closes it, and
/// fails at once. Returns whether the node closed it during the shortage.
pub(super) async fn after_trial(memory: &Memory, stream: Box<dyn Stream>, slot: Slot) -> bool {
    hold(memory, stream, slot, AFTER_TRIAL_BYTES).await
}

async fn hold(memory: &Memory, mut stream: Box<dyn Stream>, slot: Slot, bytes_max: usize) -> bool {
    let (_held, end, mut discarded) = (memory.count_held(), Instant::now() + HOLD, [0; 256]);
    let mut received = 0_usize;
    while memory.pressure() >= Pressure::Short {
        if received > bytes_max || Instant::now() >= end {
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
