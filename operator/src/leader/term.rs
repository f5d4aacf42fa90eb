//! One life after another in the same process. Whoever loses the leadership begins anew, with nothing left of
//! what it did as the leader: all of it runs on a runtime that ends with the life, or ends with what runs there
//! (the streams to the nodes). Ending the process would do as well, but Kubernetes waits up to five minutes
//! before it starts one again that ends repeatedly, as it would while API servers are restarted one by one.

use std::num::NonZero;
use std::time::Instant;

use anyhow::ensure;
use tokio::runtime::{Builder, Runtime};
use tracing::warn;

use crate::limits::{SHUTDOWN_MS, WORKERS_MAX, ms};

/// How a life ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Life {
    /// We were told to stop.
    Over,
    /// Leadership was lost.
    Deposed,
}

/// Lives until told to stop, or until a life fails.
pub fn live<F>(mut life: impl FnMut() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<Life>>,
{
    loop {
        let runtime = runtime()?;
        let ended = runtime.block_on(life());
        let begun = Instant::now();
        // Every task ends where it waits, and its connections with it.
        runtime.shutdown_timeout(ms(SHUTDOWN_MS));
        if ended? == Life::Over {
            return Ok(());
        }
        let gone = begun.elapsed() < ms(SHUTDOWN_MS);
        ensure!(gone, "leadership was lost, and something of it goes on");
        warn!("leadership was lost: beginning anew");
    }
}

fn runtime() -> std::io::Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    Builder::new_multi_thread()
        .worker_threads(processors.min(WORKERS_MAX))
        .enable_all()
        .build()
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::{Arc, Weak};

    use super::*;

    #[test]
    fn who_loses_the_leadership_begins_anew_when_nothing_of_it_is_left() {
        let mut before: Option<Weak<()>> = None;
        let mut lives = 0;
        let ended = live(|| {
            lives += 1;
            let left = before.as_ref().and_then(Weak::upgrade);
            assert_eq!(left, None, "a task of the last life still runs");
            let held = Arc::new(());
            before = Some(Arc::downgrade(&held));
            let last = lives == 3;
            async move {
                tokio::spawn(async move {
                    pending::<()>().await;
                    drop(held);
                });
                Ok(if last { Life::Over } else { Life::Deposed })
            }
        });
        assert!(ended.is_ok(), "{ended:?}");
        assert_eq!(lives, 3);
    }

    #[test]
    fn a_life_that_fails_is_the_last() {
        let mut lives = 0;
        let ended = live(|| {
            lives += 1;
            async { anyhow::bail!("the port is taken") }
        });
        assert!(ended.is_err());
        assert_eq!(lives, 1);
    }
}
