//! A writer: puts unique keys with a short timeout, and reconnects after every failure.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::Client;
use tokio::sync::watch as signal;
use tokio::time::{sleep, timeout};

use super::history::{Put, Shared, now_us};
use super::plan::Plan;
use crate::limits::{LONG_PUT_TIMEOUT, PUT_TIMEOUT, RECONNECT_PAUSE};

/// Writes until stopped.
pub(super) async fn run(
    plan: Plan,
    number: usize,
    history: Arc<Shared>,
    stop: signal::Receiver<bool>,
) {
    let mut client: Option<Client> = None;
    let mut sequence = 0_u64;
    let limit = if plan.long_timeouts {
        LONG_PUT_TIMEOUT
    } else {
        PUT_TIMEOUT
    };
    while !*stop.borrow() {
        sequence += 1;
        let key = format!("{}{number}/{sequence:012}", plan.prefix);
        let begun_us = now_us();
        let outcome = match timeout(limit, attempt(&plan, &mut client, &key)).await {
            Ok(outcome) => outcome,
            Err(_) => Err("timed out".to_owned()),
        };
        let failed = outcome.is_err();
        let (revision, error_message) = match outcome {
            Ok(revision) => (Some(revision), None),
            Err(error_message) => (None, Some(error_message)),
        };
        history.put(Put {
            key,
            begun_us,
            ended_us: now_us(),
            revision,
            error_message,
        });
        if failed {
            client = None;
            sleep(RECONNECT_PAUSE).await;
        } else if plan.pause_ms > 0 {
            sleep(Duration::from_millis(plan.pause_ms)).await;
        }
    }
}

async fn attempt(
    plan: &Plan,
    connection: &mut Option<Client>,
    key: &str,
) -> std::result::Result<i64, String> {
    if connection.is_none() {
        let connected = if plan.long_timeouts {
            plan.target.long_timeout_client().await
        } else {
            plan.target.quick_client().await
        };
        *connection = Some(connected.map_err(|error| error.to_string())?);
    }
    let client = connection.as_mut().expect("the client was just created");
    let answer = client
        .put(key, value(key, plan.value_bytes), None)
        .await
        .map_err(|e| e.to_string())?;
    let revision = answer.header().map(etcd_client::ResponseHeader::revision);
    revision
        .filter(|revision| *revision > 0)
        .ok_or_else(|| "a response without a revision".to_owned())
}

/// Derives a value from its key, so that a wrong value can be detected.
pub(super) fn value(key: &str, length: usize) -> Vec<u8> {
    key.bytes().cycle().take(length.max(key.len())).collect()
}
