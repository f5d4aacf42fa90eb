//! A dedicated thread for the node streams. One thread handles ten thousand small messages per
//! second most cheaply, because it needs no cross-thread wake-ups, and no other work can delay
//! heartbeats there.

use std::future::pending;
use std::io;

use tokio::runtime::{Builder, Handle};

/// Starts the thread, which runs until the process exits.
pub fn start() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new()
        .name("heartbeats".into())
        .spawn(move || runtime.block_on(pending::<()>()))?;
    Ok(handle)
}
