//! `status --watch`: redraws in place on a terminal, and appends one document per change to a file
//! or pipe.

use std::io::Write;

use futures::{StreamExt, pin_mut};
use jiff::Timestamp;
use kube::ResourceExt;
use kube::api::Api;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event};
use standby_api::StandbyCluster;
use tokio::time::{MissedTickBehavior, interval};

use super::{ApiCall, ApiClient, CLUSTERS};
use crate::cli::Format;
use crate::cluster::full_name;
use crate::document::{OperatorDocument, StatusDocument};
use crate::error::{Error, Result};
use crate::limits::{self, ms};
use crate::output::Output;
use crate::render::Render;

/// Moves the cursor home and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Shows the cluster until it is deleted.
pub async fn watch<W: Write>(
    client: &ApiClient,
    cluster: StandbyCluster,
    output: &mut Output<W>,
) -> Result<()> {
    let name = full_name(&cluster);
    let namespace = cluster.namespace().unwrap_or_default();
    let api: Api<StandbyCluster> = Api::namespaced(client.kube.clone(), &namespace);
    let selector = format!("metadata.name={}", cluster.name_any());
    let events =
        watcher::watcher(api, watcher::Config::default().fields(&selector)).default_backoff();
    pin_mut!(events);
    let mut ticks = interval(ms(limits::REDRAW_MS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut redraws_until_poll = limits::REDRAWS_PER_LEASE_POLL;
    let mut operators = client.operators(Timestamp::now()).await;
    let mut state = WatchState {
        cluster,
        watch_error: None,
        listed: false,
    };
    state.draw(operators.as_deref(), output)?;
    loop {
        let changed = tokio::select! {
            event = events.next() => match event {
                Some(event) => state.apply(event, &name, &namespace)?,
                None => return Err(Error::Deleted(name)),
            },
            _ = ticks.tick() => {
                if redraws_until_poll == 0 {
                    operators = client.operators(Timestamp::now()).await;
                    redraws_until_poll = limits::REDRAWS_PER_LEASE_POLL;
                }
                redraws_until_poll -= 1;
                false
            }
        };
        // A terminal is also redrawn on each tick to update the ages.
        if changed || output.size().is_some() {
            state.draw(operators.as_deref(), output)?;
        }
    }
}

struct WatchState {
    cluster: StandbyCluster,
    watch_error: Option<String>,
    /// Whether the current initial list has included the cluster.
    listed: bool,
}

impl WatchState {
    /// Applies a watch event and returns whether to redraw.
    fn apply(
        &mut self,
        event: watcher::Result<Event<StandbyCluster>>,
        name: &str,
        namespace: &str,
    ) -> Result<bool> {
        match event {
            Ok(Event::Apply(cluster) | Event::InitApply(cluster)) => {
                self.listed = true;
                self.watch_error = None;
                let new = cluster.resource_version() != self.cluster.resource_version();
                self.cluster = cluster;
                Ok(new)
            }
            Ok(Event::Init) => {
                self.listed = false;
                Ok(false)
            }
            Ok(Event::InitDone) if self.listed => Ok(false),
            // Deleted either during the watch or before a relist.
            Ok(Event::Delete(_) | Event::InitDone) => Err(Error::Deleted(name.to_owned())),
            Err(error) => {
                let text = error.to_string();
                if let Some(refused) = forbidden(error, namespace) {
                    return Err(refused);
                }
                self.watch_error = Some(text);
                Ok(true)
            }
        }
    }

    fn draw<W: Write>(
        &self,
        operators: Option<&[OperatorDocument]>,
        output: &mut Output<W>,
    ) -> Result<()> {
        let document = StatusDocument::new(&self.cluster, operators.map(<[_]>::to_vec));
        if output.format() != Format::Text {
            return output.line(&document);
        }
        let mut text = document.render(Timestamp::now());
        if let Some(watch_error) = &self.watch_error {
            text = format!("The watch on the API server is failing: {watch_error}\n\n{text}");
        }
        match output.size() {
            Some((columns, rows)) => output.write(&format!("{CLEAR}{}", fit(&text, columns, rows))),
            None => output.write(&format!("{text}\n")),
        }
    }
}

/// Extracts authentication and authorization errors, which retrying cannot fix.
fn forbidden(error: watcher::Error, namespace: &str) -> Option<Error> {
    let (verb, error) = match error {
        watcher::Error::InitialListFailed(error) => ("list", error),
        watcher::Error::WatchStartFailed(error) | watcher::Error::WatchFailed(error) => {
            ("watch", error)
        }
        watcher::Error::WatchError(status) => ("watch", kube::Error::Api(status)),
        watcher::Error::NoResourceVersion => return None,
    };
    let explained = ApiCall::new(verb, CLUSTERS, Some(namespace)).explain(error);
    matches!(explained, Error::Forbidden { .. } | Error::Unauthorized(_)).then_some(explained)
}

/// Crops text to the terminal, so that it neither wraps nor scrolls.
fn fit(text: &str, columns: usize, rows: usize) -> String {
    let lines = text
        .lines()
        .take(rows.saturating_sub(1))
        .map(|line| line.chars().take(columns).collect::<String>());
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests;
