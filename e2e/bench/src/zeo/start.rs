//! The time from starting a node to its first load, after SIGKILL in the middle of writes.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

use procfs::process::Process;
use serde::Serialize;
use standby_zeo_load::{loaded, request_load};

use super::servers::{ServerProcess, usage};
use super::{Setup, failed, megabytes, rounded};
use standby_e2e::error::{Error, Result};

const RECORD_BYTES: usize = 200;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    records: u64,
    record_bytes: usize,
    written_per_second: f64,
    /// The bytes that the node sent to the block device, including its log and index.
    device_bytes_per_record: f64,
    /// The size of the data directory.
    disk_mb: f64,
    peak_mib_while_writing: f64,
    /// The page cache is warm, as after a container restart.
    start_seconds: f64,
    resident_mib_after_start: f64,
    /// Random loads of one client with 32 requests in flight, right after the start.
    loads_per_second: f64,
    resident_mib_after_loads: f64,
}

pub async fn measure(setup: &Setup<'_>, records: u64) -> Result<Figures> {
    let data = setup.directory.join("node");
    let server = ServerProcess::standalone(&setup.node, &data).await?;
    let idle_device_bytes = device_bytes(server.pid())?;
    let began = Instant::now();
    let oids = server
        .database
        .fill(&setup.generator, records, RECORD_BYTES, 1)
        .await?;
    let write_seconds = began.elapsed().as_secs_f64();
    let written = device_bytes(server.pid())? - idle_device_bytes;
    let peak_mib = usage(Some(server.pid()))?.peak_mib;
    drop(server);
    let disk_bytes = disk_bytes(&data).map_err(Error::file("measure", &data))?;

    let began = Instant::now();
    let server = ServerProcess::standalone(&setup.node, &data).await?;
    let mut client = server.database.connect().await?;
    let request = request_load(&mut client, oids.end - 1);
    loaded(&mut client, request, RECORD_BYTES).await?;
    let start_seconds = began.elapsed().as_secs_f64();
    let after_start = usage(Some(server.pid()))?;

    let load = format!("loads {RECORD_BYTES} 1 32 {}", setup.options.seconds);
    let loads_per_second = server
        .database
        .generate(&setup.generator, &oids, &load)
        .await?;
    Ok(Figures {
        records,
        record_bytes: RECORD_BYTES,
        written_per_second: rounded(records as f64 / write_seconds),
        device_bytes_per_record: rounded(written as f64 / records as f64),
        disk_mb: megabytes(disk_bytes),
        peak_mib_while_writing: rounded(peak_mib),
        start_seconds: rounded(start_seconds),
        resident_mib_after_start: rounded(after_start.resident_mib),
        loads_per_second: rounded(loads_per_second),
        resident_mib_after_loads: rounded(usage(Some(server.pid()))?.resident_mib),
    })
}

fn device_bytes(pid: u32) -> Result<u64> {
    let io = Process::new(pid.cast_signed()).and_then(|process| process.io());
    Ok(io
        .map_err(failed("read the node's I/O counters"))?
        .write_bytes)
}

fn disk_bytes(path: &Path) -> std::io::Result<u64> {
    let metadata = path.symlink_metadata()?;
    let mut bytes = metadata.blocks() * 512;
    if metadata.is_dir() {
        for entry in path.read_dir()? {
            bytes += disk_bytes(&entry?.path())?;
        }
    }
    Ok(bytes)
}
