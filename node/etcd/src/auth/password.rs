//! Hashes and verifies passwords with bcrypt, on a few threads of their own so that a burst of
//! logins delays only other logins. Users take turns, so that it mostly delays those of the same user.

use std::collections::HashMap;
use std::io::Read as _;
use std::num::NonZero;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use bytes::Bytes;
use parking_lot::Mutex;
use standby_interface::Limit;
use tokio::sync::Semaphore;

use crate::error::{AuthError, EtcdError};
use crate::limits::{
    PASSWORD_BYTES_MAX, PASSWORD_CPU_DIVISOR, PASSWORD_QUEUE_MAX, PASSWORD_WAIT_MS,
    PASSWORDS_REMEMBERED_MAX,
};
use crate::queues::Queues;

/// A bounded pool for password work.
pub(crate) struct Passwords {
    cost: u32,
    /// A user's stored hash names its queue. New passwords share the queue of the empty hash.
    queues: Queues<Bytes>,
    workers: Arc<Semaphore>,
    verified: Arc<Verified>,
}

/// The last correct password for each hash, as a keyed digest. Go clients log in for every stream,
/// so a failover brings many logins with the same password.
struct Verified {
    key: hmac::Key,
    by_hash: Mutex<HashMap<Bytes, hmac::Tag>>,
}

impl Verified {
    fn verify(&self, password: &[u8], hash: &Bytes) -> bool {
        let known = self.by_hash.lock().get(hash).copied();
        if known.is_some_and(|tag| hmac::verify(&self.key, password, tag.as_ref()).is_ok()) {
            return true;
        }
        let matches = |hash| bcrypt::verify(password, hash).unwrap_or(false);
        if !str::from_utf8(hash).is_ok_and(matches) {
            return false;
        }
        let mut by_hash = self.by_hash.lock();
        if by_hash.len() >= PASSWORDS_REMEMBERED_MAX {
            by_hash.clear();
        }
        by_hash.insert(hash.clone(), hmac::sign(&self.key, password));
        true
    }
}

impl Passwords {
    /// A pool whose new hashes have the bcrypt cost `cost`.
    pub fn new(cost: u32) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
        let verified = Verified {
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            by_hash: Mutex::default(),
        };
        Self {
            cost,
            queues: Queues::default(),
            workers: Arc::new(Semaphore::new((cpus / PASSWORD_CPU_DIVISOR).max(1))),
            verified: Arc::new(verified),
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        hash: Bytes,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, EtcdError> {
        let worker = async {
            let _front = self.queues.reach_front(hash, PASSWORD_QUEUE_MAX).await?;
            Arc::clone(&self.workers).acquire_owned().await.ok()
        };
        let worker = tokio::time::timeout(Duration::from_millis(PASSWORD_WAIT_MS), worker).await;
        let worker = worker.map_err(|_| {
            Limit::Passwords.record(None);
            EtcdError::Timeout
        })?;
        let worker = worker.ok_or(EtcdError::TooManyRequests(Limit::Passwords))?;
        let running = tokio::task::spawn_blocking(move || {
            // The worker stays taken if the client cancels its request.
            let _worker = worker;
            work()
        });
        running.await.map_err(|_| EtcdError::Stopped)
    }

    /// Hashes a new password in the format that etcd writes.
    pub async fn hash(&self, password: Bytes) -> Result<Bytes, EtcdError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(AuthError::PasswordTooLong.into());
        }
        let cost = self.cost;
        let hash = self.run(Bytes::new(), move || {
            bcrypt::hash_with_salt(password, cost, rand::random())
        });
        let hash = hash.await?.expect("the cost was validated as a flag");
        Ok(hash.format_for_version(bcrypt::Version::TwoA).into())
    }

    /// Runs `then` in the pool if `password` matches `hash`. A remembered password waits for a
    /// worker like any other; otherwise guesses could be tested faster than bcrypt allows.
    pub async fn verify_then<T: Send + 'static>(
        &self,
        password: &[u8],
        hash: Bytes,
        then: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, EtcdError> {
        let password = password.to_vec();
        let verified = Arc::clone(&self.verified);
        self.run(hash.clone(), move || {
            verified.verify(&password, &hash).then(then)
        })
        .await
    }
}

/// Reads the password of `--root-password-file`.
pub(crate) fn read_password_file(path: &Path) -> Result<Bytes, String> {
    let fail =
        |why: &dyn std::fmt::Display| format!("--root-password-file: {}: {why}", path.display());
    let mut contents = Vec::new();
    // UTF-16 takes twice the bytes, and the file may have a mark and line ends.
    let limit = 4 * PASSWORD_BYTES_MAX as u64;
    std::fs::File::open(path)
        .and_then(|file| file.take(limit).read_to_end(&mut contents))
        .map_err(|error| fail(&error))?;
    let password = standby_core::input::password(&contents).map_err(|why| fail(&why))?;
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
        return Err(fail(&format_args!(
            "the password must be UTF-8 text of 1 to {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(password.into())
}

#[cfg(test)]
mod tests;
