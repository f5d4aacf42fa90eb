//! Keeps a panic in the work for one cluster from stopping the others.
//!
//! A cluster's state belongs to its tasks, so it can be dropped and recreated, as after a change of leader. A
//! panic anywhere else may have broken what all clusters share, and aborts the process.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;

tokio::task_local! {
    static CONTAINED: ();
}

/// The message of a panic that [`contain`] has caught.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Panic(pub String);

/// Runs `work`, and turns its panic into an error.
pub async fn contain<T>(work: impl Future<Output = T>) -> Result<T, Panic> {
    let caught = CONTAINED.scope((), AssertUnwindSafe(work).catch_unwind());
    caught.await.map_err(|payload| {
        let literal = payload
            .downcast_ref::<&str>()
            .map(|text| (*text).to_owned());
        let message = literal.or_else(|| payload.downcast_ref::<String>().cloned());
        Panic(message.unwrap_or_else(|| "a panic without a message".to_owned()))
    })
}

/// Makes every panic outside of [`contain`] abort the process, so that another replica takes over.
pub fn abort_on_other_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if CONTAINED.try_with(|()| ()).is_ok() {
            return tracing::error!(%panic, "a task of one cluster has panicked");
        }
        tracing::error!(%panic, "aborting after a panic");
        default_hook(panic);
        std::process::abort();
    }));
}
