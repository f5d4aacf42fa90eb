//! Runs a client in the network namespace of a host or a pod.

use std::fs::File;
use std::os::fd::AsFd;

use futures::future::BoxFuture;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::sync::oneshot;

use crate::error::{Error, Result};

/// Starts `work` in the network namespace at `path`. Dropping the returned future cancels it.
pub fn spawn_in<T: Send + 'static>(
    path: String,
    work: impl AsyncFnOnce() -> Result<T> + Send + 'static,
) -> BoxFuture<'static, Result<T>> {
    let (mut report, outcome) = oneshot::channel();
    // A namespace is entered by one thread, so the work needs a runtime of its own.
    std::thread::spawn(move || {
        let runtime = enter(&path).map_err(Error::file("enter", path));
        let result = runtime.and_then(|runtime| {
            runtime.block_on(async {
                tokio::select! {
                    result = work() => result,
                    () = report.closed() => Err(Error::Unexpected("canceled".to_owned())),
                }
            })
        });
        // The test may have failed already.
        let _ = report.send(result);
    });
    Box::pin(async { outcome.await? })
}

fn enter(path: &str) -> std::io::Result<tokio::runtime::Runtime> {
    move_into_link_name_space(File::open(path)?.as_fd(), Some(LinkNameSpaceType::Network))?;
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}
