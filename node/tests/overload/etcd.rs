//! etcd's data, its kinds of clients, and the checked ones.

use anyhow::{Context as _, Result, ensure};
use etcd_client::{
    Client, Compare, CompareOp, Error, GetOptions, KeyValue, LeaseKeepAliveStream, LeaseKeeper,
    PutOptions, Txn, TxnOp, WatchOptions, WatchStream,
};
use standby_testkit::overload::Script;
use standby_testkit::{Interface, LoopbackCluster, connect};

use crate::{Database, Kind, value};

/// 12 MB under `/data/`, and 3 MB under `/large/`.
const KEYS: u64 = 1_500;
const VALUE_BYTES: usize = 8_000;
const LARGE_KEYS: u64 = 3;
const LARGE_BYTES: usize = 1_000_000;
const LEASE_TTL_S: i64 = 30;
/// `/data/` and `/data0` in Base64.
const JSON_RANGE: &str = r#""key":"L2RhdGEv","range_end":"L2RhdGEw""#;

pub struct Etcd {
    client: Client,
    events: WatchStream,
    lease: (LeaseKeeper, LeaseKeepAliveStream),
    steps: u64,
}

fn own_key(step: u64) -> String {
    format!("/own/{step:08}")
}

/// A write may time out on a busy machine. The benchmark measures latency.
pub fn is_timeout(error: &Error) -> bool {
    error.to_string().contains("request timed out")
}

fn kinds() -> Vec<Kind> {
    let json_watch = format!(r#"{{"create_request":{{{JSON_RANGE},"start_revision":1}}}}"#);
    let json_scan = format!("{{{JSON_RANGE}}}");
    let many_watchers = Kind {
        // The manual names 65,536 watchers.
        count_max: 1_000,
        ..Kind::reader("streams of 65 watchers", Script::watch("/", 0, 65))
    };
    vec![
        Kind::reader("resuming watchers", Script::watch("/data/", 1, 1)),
        Kind::reader("pages", Script::range("/data/", 100, 3)),
        many_watchers,
        Kind::reader("JSON scans", Script::json("/v3/kv/range", &json_scan)),
        Kind::reader("scans", Script::range("/data/", 0, 1)),
        Kind::writer("unfinished puts", Script::put("/x", 60_000, 100), 2_000),
        Kind::reader("large values", Script::range("/large/", 1, 2)),
        Kind::reader("JSON watchers", Script::json("/v3/watch", &json_watch)),
        Kind::reader("live watchers", Script::watch("/live/", 0, 1)),
        Kind::reader("shared connections", Script::range("/data/", 10, 100)),
        Kind::writer("puts", Script::put("/live/put", 20_000, 0), 10),
    ]
}

impl Database for Etcd {
    const INTERFACE: Interface = Interface::Etcd;

    async fn prepare(cluster: &LoopbackCluster) -> Result<(Self, Vec<Kind>)> {
        let mut client = cluster.ha_client(1).await?;
        for key in 0..LARGE_KEYS {
            let put = client.put(format!("/large/{key}"), value(key, LARGE_BYTES), None);
            put.await?;
        }
        let puts = (0..KEYS).map(|key| {
            let mut client = client.kv_client();
            async move {
                let put = client.put(format!("/data/{key:04}"), vec![7; VALUE_BYTES], None);
                put.await
            }
        });
        let puts: Vec<_> = puts.collect();
        let mut puts = puts.into_iter();
        while puts.len() > 0 {
            futures::future::try_join_all(puts.by_ref().take(50)).await?;
        }
        let mut client = cluster.client(0).await;
        let lease = client.lease_grant(LEASE_TTL_S, None).await?.id();
        let own = WatchOptions::new().with_prefix();
        let mut events = client.watch("/own/", Some(own)).await?;
        ensure!(
            events
                .message()
                .await?
                .is_some_and(|response| response.created())
        );
        let etcd = Self {
            lease: client.lease_keep_alive(lease).await?,
            client,
            events,
            steps: 0,
        };
        Ok((etcd, kinds()))
    }

    fn follower_address(cluster: &LoopbackCluster) -> String {
        cluster.node(1).ha_address()
    }

    async fn step(&mut self) -> Result<()> {
        let key = own_key(self.steps);
        let value = value(self.steps, 100);
        let leased = PutOptions::new().with_lease(self.lease.0.id());
        let create = Txn::new()
            .when([Compare::version(&*key, CompareOp::Equal, 0)])
            .and_then([TxnOp::put(&*key, &*value, Some(leased))]);
        while let Err(error) = self.client.txn(create.clone()).await {
            ensure!(is_timeout(&error), error);
        }
        self.steps += 1;
        let read = self.client.get(&*key, None).await?;
        ensure!(
            read.kvs().iter().map(KeyValue::value).eq([&*value]),
            "{key}"
        );
        let response = self.events.message().await?.context("the watch ended")?;
        let keys = response.events().iter().filter_map(|event| event.kv());
        ensure!(keys.map(KeyValue::key).eq([key.as_bytes()]), "{response:?}");
        self.lease.0.keep_alive().await?;
        let renewed = self.lease.1.message().await?.context("keep-alives ended")?;
        ensure!(renewed.ttl() > 0, "the lease has expired");
        // An event that many watchers share. It may be refused while others fill the memory.
        if self.steps % 50 == 25
            && let Err(error) = self.client.put("/live/a", vec![7; LARGE_BYTES], None).await
        {
            let is_refused = error.to_string().contains("too many requests");
            ensure!(is_refused || is_timeout(&error), error);
        }
        Ok(())
    }

    async fn read_large(address: &str) -> Result<bool> {
        let Some(mut client) = connect(&format!("http://{address}")).await else {
            return Ok(false);
        };
        let read = async {
            let range = client.get("/large/", Some(GetOptions::new().with_prefix()));
            let mut found: Vec<_> = range.await?.take_kvs();
            let from_start = WatchOptions::new().with_prefix().with_start_revision(1);
            let mut events = client.watch("/large/", Some(from_start)).await?;
            while (found.len() as u64) < 2 * LARGE_KEYS
                && let Some(response) = events.message().await?
            {
                found.extend(
                    response
                        .events()
                        .iter()
                        .filter_map(|event| event.kv().cloned()),
                );
            }
            Ok::<_, Error>(found)
        };
        let Ok(found) = read.await else {
            return Ok(false);
        };
        let wanted = (0..2 * LARGE_KEYS).map(|key| value(key % LARGE_KEYS, LARGE_BYTES));
        ensure!(found.iter().map(KeyValue::value).eq(wanted), "wrong values");
        Ok(true)
    }

    async fn check_copy(&self, cluster: &LoopbackCluster, at: usize) -> Result<()> {
        let options = GetOptions::new().with_prefix().with_serializable();
        let mut client = cluster.client(at).await.kv_client();
        client = client.max_decoding_message_size(usize::MAX);
        let found = client.get("/own/", Some(options)).await?;
        let wanted = (0..self.steps).map(|step| value(step, 100));
        let is_whole = found.kvs().iter().map(KeyValue::value).eq(wanted);
        ensure!(is_whole, "node-{at} has {} keys", found.count());
        Ok(())
    }
}
