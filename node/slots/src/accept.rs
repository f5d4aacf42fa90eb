//! Accepts connections in spite of errors.

use std::io;
use std::time::Duration;

use crate::rate_limited;

/// The pause after a failed `accept`, such as when the process is out of file descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// Repeats `attempt` until it returns a connection. The log names the `kind` of connection.
pub async fn accept<T, F>(kind: &str, attempt: impl Fn() -> F) -> T
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        match attempt().await {
            Ok(connection) => return connection,
            Err(error) => {
                rate_limited!(per kind, tracing::warn!(%error, "cannot accept a {kind} connection"));
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
