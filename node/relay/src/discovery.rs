//! Looks up the nodes in DNS and in `--nodes-file`. Lookups run in the background, so no connection
//! waits for one.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::net::lookup_host;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::address::{NodeAddress, Seed};
use crate::limits::{
    LOOKUP_INTERVAL, LOOKUP_INTERVAL_SEARCHING, LOOKUP_START_GRACE, LOOKUP_TIMEOUT,
    NODES_FILE_BYTES_MAX, NODES_FILE_INTERVAL,
};
use crate::state::State;

/// The outcome of a lookup. Only its changes are logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Resolved,
    /// The name has never resolved, as is normal while a new cluster's pods start.
    Awaited,
    Failed,
}

/// Keeps resolving the seed with this index.
pub async fn run(state: Arc<State>, index: usize, seed: Seed) {
    let grace_end = Instant::now() + LOOKUP_START_GRACE;
    let mut last = None;
    loop {
        let found = resolve(&seed).await;
        let outcome = match (&found, last) {
            (Ok(_), _) => Lookup::Resolved,
            (_, None | Some(Lookup::Awaited)) if Instant::now() < grace_end => Lookup::Awaited,
            _ => Lookup::Failed,
        };
        match &found {
            Ok(addresses) => state.resolved(index, addresses),
            Err(_) if last == Some(outcome) => {}
            Err(error) if outcome == Lookup::Awaited => {
                tracing::info!(host = seed.host, %error, "cannot resolve --nodes yet");
            }
            Err(error) => tracing::warn!(
                host = seed.host,
                %error,
                "cannot resolve --nodes; retrying, and keeping the known addresses"
            ),
        }
        last = Some(outcome);
        let due = Instant::now() + LOOKUP_INTERVAL;
        sleep(LOOKUP_INTERVAL_SEARCHING).await;
        while state.metrics().has_primary && Instant::now() < due {
            sleep(LOOKUP_INTERVAL_SEARCHING).await;
        }
    }
}

async fn resolve(seed: &Seed) -> io::Result<Vec<NodeAddress>> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host((seed.host.as_str(), 0))).await??;
    Ok(found.map(|address| seed.at(address.ip())).collect())
}

/// Keeps reading the file at `path`, which counts as the seed with this index.
pub async fn follow_file(state: Arc<State>, index: usize, path: PathBuf) {
    let mut last_error = None;
    loop {
        let file = path.clone();
        let read = spawn_blocking(move || read_addresses(&file)).await;
        let found = read.unwrap_or_else(|error| Err(error.into()));
        let error = found.as_ref().err().map(io::Error::to_string);
        match found {
            Ok(addresses) => state.resolved(index, &addresses),
            // Kubernetes creates the file only once the operator has published the addresses.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(_) if error == last_error => {}
            Err(error) => tracing::warn!(
                path = %path.display(),
                %error,
                "cannot read --nodes-file; retrying, and keeping the known addresses"
            ),
        }
        last_error = error;
        sleep(NODES_FILE_INTERVAL).await;
    }
}

fn read_addresses(path: &Path) -> io::Result<Vec<NodeAddress>> {
    let mut contents = Vec::new();
    let mut file = File::open(path)?.take(NODES_FILE_BYTES_MAX + 1);
    file.read_to_end(&mut contents)?;
    if file.limit() == 0 {
        let problem = format!("it has more than {NODES_FILE_BYTES_MAX} bytes");
        return Err(io::Error::other(problem));
    }
    parse_addresses(&contents).map_err(io::Error::other)
}

fn parse_addresses(file: &[u8]) -> Result<Vec<NodeAddress>, String> {
    let parse = |line: &str| {
        let seed = line.parse::<Seed>().ok()?;
        Some(seed.at(seed.host.parse().ok()?))
    };
    let text = standby_core::input::text(file)?;
    (text.lines().map(str::trim).zip(1..))
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, number)| {
            parse(line).ok_or_else(|| format!("line {number} must be IP:PORT[:PROBE_PORT]"))
        })
        .collect()
}

#[cfg(test)]
mod tests;
