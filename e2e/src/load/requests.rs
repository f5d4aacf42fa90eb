//! The duration and outcome of the requests that one client sends, one after another.

use std::cell::RefCell;
use std::time::{Duration, Instant};

/// A request that has ended.
#[derive(Clone, Debug)]
pub struct Request {
    /// When it was sent.
    pub began: Instant,
    /// How long it took.
    pub took: Duration,
    /// Why it failed, if it did.
    pub error: Option<String>,
}

/// A client's requests, in order.
#[derive(Default)]
pub struct Requests(RefCell<Vec<Request>>);

impl Requests {
    /// Runs and records `request`, and returns its response if it succeeds.
    pub async fn time<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Option<T> {
        let began = Instant::now();
        let outcome = request.await;
        self.0.borrow_mut().push(Request {
            began,
            took: began.elapsed(),
            error: outcome.as_ref().err().map(ToString::to_string),
        });
        outcome.ok()
    }

    /// The requests that ended after `since`.
    pub fn ended_after(&self, since: Instant) -> Vec<Request> {
        let all = self.0.borrow();
        let first = all.partition_point(|request| request.began + request.took < since);
        all[first..].to_vec()
    }

    /// Whether a request that was sent after `since` has succeeded.
    pub fn succeeded_after(&self, since: Instant) -> bool {
        let later = self.ended_after(since);
        later
            .iter()
            .any(|request| request.began > since && request.error.is_none())
    }

    /// The errors of all requests.
    pub fn errors(&self) -> Vec<String> {
        let all = self.0.borrow();
        all.iter()
            .filter_map(|request| request.error.clone())
            .collect()
    }
}
