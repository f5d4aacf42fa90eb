use std::future::pending;
use std::sync::{Arc, Weak};

use super::*;

#[test]
fn next_term_starts_after_the_previous_tasks_stopped() {
    let mut before: Option<Weak<()>> = None;
    let mut terms = 0;
    let result = run_terms(|| {
        terms += 1;
        let leftover = before.as_ref().and_then(Weak::upgrade);
        assert_eq!(
            leftover, None,
            "a task of the previous term is still running"
        );
        let held = Arc::new(());
        before = Some(Arc::downgrade(&held));
        let last = terms == 3;
        async move {
            tokio::spawn(async move {
                pending::<()>().await;
                drop(held);
            });
            Ok(if last {
                TermEnd::Shutdown
            } else {
                TermEnd::LeadershipLost
            })
        }
    });
    assert!(result.is_ok(), "{result:?}");
    assert_eq!(terms, 3);
}

#[test]
fn failed_term_is_not_restarted() {
    let mut terms = 0;
    let result = run_terms(|| {
        terms += 1;
        async { anyhow::bail!("the port is in use") }
    });
    assert!(result.is_err());
    assert_eq!(terms, 1);
}
