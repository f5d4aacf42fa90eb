//! The load generator of `cargo xtask bench zeo`. It is a binary of its own so that it can be
//! optimized while the harness is not. It prints operations per second.

use std::error::Error;
use std::ops::Range;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use standby_zeo_load::{Committer, connect, loaded, record, request_load};
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::{Client, ClientError};
use tokio::task::JoinSet;

/// The size of a transaction that fills a database.
const FILL_TRANSACTION_BYTES: usize = 200_000;
/// The number of clients that fill a database.
const FILL_CLIENTS: usize = 4;

/// Generates load on a ZEO server.
#[derive(Parser)]
struct Arguments {
    /// The server, as HOST:PORT.
    address: String,
    /// The first oid to use.
    first: u64,
    /// The number of oids to use.
    count: u64,
    #[command(subcommand)]
    load: Load,
}

#[derive(Clone, Copy, Subcommand)]
enum Load {
    /// Create the objects as a binary tree, rooted at the first.
    Fill { record_bytes: usize, revisions: u32 },
    /// Load random objects.
    Loads {
        record_bytes: usize,
        clients: usize,
        in_flight: usize,
        seconds: f64,
    },
    /// Create and update each object, with one client for each.
    Commits { seconds: f64 },
}

#[expect(clippy::print_stdout, reason = "the harness reads the result")]
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let Arguments {
        address,
        first,
        count,
        load,
    } = Arguments::parse();
    let oids = first..first + count;
    // Spawned clients first run when this task waits, so all are connected before the clock starts.
    let mut tasks = JoinSet::new();
    match load {
        Load::Fill {
            record_bytes,
            revisions,
        } => {
            for (share, client) in connect_all(&address, FILL_CLIENTS)
                .await?
                .into_iter()
                .enumerate()
            {
                tasks.spawn(fill(client, share, oids.clone(), record_bytes, revisions));
            }
        }
        Load::Loads {
            record_bytes,
            clients,
            in_flight,
            seconds,
        } => {
            let duration = Duration::try_from_secs_f64(seconds)?;
            for client in connect_all(&address, clients).await? {
                tasks.spawn(load_for(
                    client,
                    oids.clone(),
                    record_bytes,
                    in_flight,
                    duration,
                ));
            }
        }
        Load::Commits { seconds } => {
            let duration = Duration::try_from_secs_f64(seconds)?;
            let mut committers = Vec::new();
            for oid in oids {
                committers.push(Committer::open(&address, oid).await?);
            }
            for committer in committers {
                tasks.spawn(commit_for(committer, duration));
            }
        }
    }
    let began = Instant::now();
    let mut operations = 0;
    while let Some(done) = tasks.join_next().await {
        operations += done??;
    }
    println!("{}", operations as f64 / began.elapsed().as_secs_f64());
    Ok(())
}

async fn connect_all(address: &str, count: usize) -> Result<Vec<Client>, ClientError> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(connect(address).await?);
    }
    Ok(clients)
}

/// Writes one client's share of the tree, and returns the number of records.
async fn fill(
    mut client: Client,
    share: usize,
    oids: Range<u64>,
    record_bytes: usize,
    revisions: u32,
) -> Result<usize, ClientError> {
    let size = (FILL_TRANSACTION_BYTES / record_bytes.max(1)).max(1);
    let starts = oids.clone().step_by(size).skip(share).step_by(FILL_CLIENTS);
    let mut batches: Vec<(u64, Tid)> = starts.map(|start| (start, Tid::ZERO)).collect();
    let mut records = 0;
    for _ in 0..revisions {
        for (start, serial) in &mut batches {
            let id = client.begin();
            for oid in (*start..oids.end).take(size) {
                let left = 2 * oid - oids.start + 1;
                let data = record(left..oids.end.min(left + 2), record_bytes);
                client.store(id, (Oid(oid), *serial, &data));
                records += 1;
            }
            client.vote(id).await?;
            *serial = client.finish(id).await?;
            client.take_invalidations();
        }
    }
    Ok(records)
}

async fn load_for(
    mut client: Client,
    oids: Range<u64>,
    record_bytes: usize,
    in_flight: usize,
    duration: Duration,
) -> Result<usize, ClientError> {
    let began = Instant::now();
    let mut loads = 0;
    let mut requests = Vec::new();
    while began.elapsed() < duration {
        for _ in 0..in_flight {
            requests.push(request_load(&mut client, rand::random_range(oids.clone())));
        }
        for request in requests.drain(..) {
            loaded(&mut client, request, record_bytes).await?;
        }
        loads += in_flight;
    }
    Ok(loads)
}

async fn commit_for(mut committer: Committer, duration: Duration) -> Result<usize, ClientError> {
    let began = Instant::now();
    let mut commits = 0;
    while began.elapsed() < duration {
        committer.commit().await?;
        commits += 1;
    }
    Ok(commits)
}
