//! A real S3 server, for the tests and the benchmark of backups.

use std::net::IpAddr;

pub use standby_testkit::s3::{ACCESS_KEY, BUCKET, REGION, S3Process, SECRET_KEY};

use crate::error::{Error, Result};
use crate::paths::cache_directory;
use crate::programs;
use crate::progress::Progress;

/// A running server with the empty bucket [`BUCKET`]. Dropping it removes the objects.
pub struct S3Server(S3Process);

impl S3Server {
    /// Builds the server unless it is cached, and starts it on a free port of `ip`.
    pub async fn start(ip: IpAddr, progress: &Progress) -> Result<Self> {
        let program = programs::build_s3_server(progress)?;
        let started = S3Process::start(&program, ip, &cache_directory()).await;
        let failed = |error| Error::Unexpected(format!("cannot start the S3 server: {error:#}"));
        started.map(Self).map_err(failed)
    }
}

impl std::ops::Deref for S3Server {
    type Target = S3Process;

    fn deref(&self) -> &S3Process {
        &self.0
    }
}

impl std::ops::DerefMut for S3Server {
    fn deref_mut(&mut self) -> &mut S3Process {
        &mut self.0
    }
}
