//! The ways to the API server: clients with connections of their own for what must not wait for the rest.
//! Never makes a call itself.

use kube::{Client, Config};

use crate::limits::{API_CONNECT_MS, API_SILENT_MS, ms};

/// One client for each kind of work.
pub struct Access {
    /// Calls: each has its own limit.
    pub calls: Client,
    /// Watches: they may be silent for long, but not for ever.
    pub watches: Client,
    /// The election: renewing the lease must not wait behind what clusters want.
    pub election: Client,
}

impl Access {
    /// Makes the clients. Nothing is connected yet.
    pub fn new(mut config: Config) -> kube::Result<Self> {
        config.connect_timeout = Some(ms(API_CONNECT_MS));
        // What tries again by itself must hear a refusal at once: kube would keep it back, for minutes at the end.
        config.default_retry = false;
        let calls = Client::try_from(config.clone())?;
        let election = Client::try_from(config.clone())?;
        config.read_timeout = Some(ms(API_SILENT_MS));
        // Counted from the request, not from when its connection was used last.
        config.reset_reader_on_write = true;
        Ok(Self {
            calls,
            watches: Client::try_from(config)?,
            election,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use k8s_openapi::api::core::v1::Node;
    use kube::Api;
    use kube::api::WatchParams;
    use tokio::net::TcpListener;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::limits::WATCH_SECONDS;

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_an_api_server_never_answers_ends_and_none_that_is_only_silent() {
        // As the process does at its start; a second time is no error here.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let url = format!("http://{address}").parse().expect("an address");
        let access = Access::new(Config::new(url)).expect("clients");
        let nodes: Api<Node> = Api::all(access.watches);
        let (params, begun) = (WatchParams::default(), Instant::now());
        let watching = timeout(Duration::from_hours(1), nodes.watch(&params, "1"));
        let ended = watching.await.expect("it is given up");
        assert!(ended.is_err(), "nobody answered");
        let after = begun.elapsed();
        // kube's own limit for a watch on which nothing comes.
        let silent = Duration::from_secs(u64::from(WATCH_SECONDS) + 5);
        assert!(after > silent && after < silent * 2, "{after:?}");
    }
}
