//! The loads that etcd's own documents and tools use, for [the recommended deployment](super::deployed).

/// One command of etcd's load generator.
#[derive(Clone, Copy)]
pub(super) struct Generated {
    /// The number of keys that are written first, and the size of their values.
    pub preload: Option<(u32, u32)>,
    /// The arguments. They end with the flag that takes the number of requests.
    pub arguments: &'static str,
    /// A round makes this many requests for each of `--seconds`, however long they take.
    pub requests: u32,
    /// The number of operations that each request counts as, such as its watch events.
    pub operations: u32,
    /// The arguments of a second generator, which runs meanwhile and is not measured.
    pub beside: Option<&'static str>,
}

impl Generated {
    /// The size of the keys that the command writes, which is 8 by default.
    pub fn key_bytes(&self) -> &str {
        let mut arguments = self.arguments.split_whitespace();
        let size = arguments.find_map(|argument| argument.strip_prefix("--key-size="));
        size.unwrap_or("8")
    }
}

/// The keys of the heatmap's loads. With large values they exceed Standby's cache of recent writes.
const HEATMAP_KEYS: u32 = 4_096;

const fn generated(arguments: &'static str, requests: u32) -> Generated {
    Generated {
        preload: None,
        arguments,
        requests,
        operations: 1,
        beside: None,
    }
}

/// Ranges of 100 keys from 100 clients. The generator's keys are binary.
const fn ranges(value_bytes: u32, requests: u32) -> Generated {
    Generated {
        preload: Some((HEATMAP_KEYS, value_bytes)),
        ..generated(
            "--conns=100 --clients=100 range \u{1} \u{ff} --limit=100 --total",
            requests,
        )
    }
}

/// A corner of etcd's `rw-heatmaps`: transactions that each put one key or read 100.
macro_rules! heatmap {
    ($clients:literal, $value_bytes:literal, $reads_per_write:literal, $requests:literal) => {
        Generated {
            preload: Some((HEATMAP_KEYS, $value_bytes)),
            ..generated(
                concat!(
                    "--conns=",
                    $clients,
                    " --clients=",
                    $clients,
                    " txn-mixed --limit=100",
                    " --key-size=256 --key-space-size=4096 --val-size=",
                    $value_bytes,
                    " --rw-ratio=",
                    $reads_per_write,
                    " --total"
                ),
                $requests,
            )
        }
    };
}

const ONE_KEY: &str = "--conns=100 --clients=100 range range-key --total";
const ONE_KEY_SERIALIZABLE: &str =
    "--conns=100 --clients=100 range range-key --consistency=s --total";
const PUTS: &str =
    "--conns=100 --clients=100 put --key-size=8 --val-size=256 --key-space-size=100000 --total";

/// The name, the title in the chart, and the command of each load.
pub(super) const LOADS: &[(&str, &str, Generated)] = &[
    (
        "relay-put-1",
        "Puts, 1 client",
        generated(
            "put --key-size=8 --val-size=256 --key-space-size=100000 --total",
            800,
        ),
    ),
    (
        "relay-put-1000",
        "Puts, 1,000 clients",
        generated(
            "--conns=100 --clients=1000 put --key-size=8 --val-size=256 --key-space-size=100000 --total",
            10_000,
        ),
    ),
    (
        "relay-put-64k",
        "Puts of 64 KiB",
        generated(
            "--conns=100 --clients=100 put --val-size=65536 --key-space-size=1000 --total",
            500,
        ),
    ),
    (
        "relay-put-1m",
        "Puts of 1 MiB, 10 clients",
        generated(
            "--conns=10 --clients=10 put --val-size=1048576 --key-space-size=100 --total",
            35,
        ),
    ),
    (
        "relay-txn",
        "Transactions of 4 puts",
        generated(
            "--conns=100 --clients=100 txn-put --txn-ops=4 --key-size=8 --val-size=256 \
             --key-space-size=100000 --total",
            4_000,
        ),
    ),
    (
        "relay-stm",
        "stm",
        generated(
            "--conns=100 --clients=100 stm --keys=10000 --keys-per-txn=2 --total",
            2_000,
        ),
    ),
    (
        "relay-lock",
        "Locks, 10 clients",
        generated(
            "--conns=10 --clients=10 stm --stm-locker=lock-client --total",
            200,
        ),
    ),
    (
        "relay-keepalive",
        "Lease keepalives",
        generated("--conns=100 --clients=100 lease-keepalive --total", 8_000),
    ),
    (
        "relay-get-1",
        "Gets, linearizable, 1 client",
        generated("range range-key --total", 2_500),
    ),
    (
        "relay-get",
        "Gets, linearizable",
        generated(ONE_KEY, 10_000),
    ),
    (
        "relay-get-serializable",
        "Gets, serializable",
        generated(ONE_KEY_SERIALIZABLE, 10_000),
    ),
    ("relay-range-256", "100 keys of 256 B", ranges(256, 2_500)),
    ("relay-range-1k", "100 keys of 1 KiB", ranges(1_024, 1_500)),
    ("relay-range-16k", "100 keys of 16 KiB", ranges(16_384, 200)),
    (
        "relay-watch-one-key",
        "Events, 1,000 watches of one key",
        Generated {
            operations: 1_000,
            ..generated(
                "--conns=10 --clients=10 watch --streams=10 --watch-per-stream=100 --put-total",
                150,
            )
        },
    ),
    (
        "relay-watch-keys",
        "Events, watches of 10,000 keys",
        generated(
            "--conns=100 --clients=100 watch --streams=100 --watch-per-stream=100 --sequential-keys \
             --watched-key-total=10000 --key-space-size=10000 --put-total",
            5_000,
        ),
    ),
    (
        "relay-put-fan-out",
        "Puts beside 10,000 events per s",
        Generated {
            beside: Some(
                "--conns=100 --clients=100 watch-latency --streams=100 --watchers-per-stream=10 \
                 --val-size=3000 --put-rate=10 --put-total=10000",
            ),
            ..generated(PUTS, 4_000)
        },
    ),
    (
        "heatmap-writes-256-32",
        "Heatmap: writes, 256 B, 32",
        heatmap!(32, 256, "0.0078125", 4_000),
    ),
    (
        "heatmap-writes-256-2048",
        "Heatmap: writes, 256 B, 2,048",
        heatmap!(2048, 256, "0.0078125", 10_000),
    ),
    (
        "heatmap-writes-16k-32",
        "Heatmap: writes, 16 KiB, 32",
        heatmap!(32, 16384, "0.0078125", 1_500),
    ),
    (
        "heatmap-writes-16k-2048",
        "Heatmap: writes, 16 KiB, 2,048",
        heatmap!(2048, 16384, "0.0078125", 3_000),
    ),
    (
        "heatmap-reads-256-32",
        "Heatmap: reads, 256 B, 32",
        heatmap!(32, 256, 128, 2_000),
    ),
    (
        "heatmap-reads-256-2048",
        "Heatmap: reads, 256 B, 2,048",
        heatmap!(2048, 256, 128, 4_000),
    ),
    (
        "heatmap-reads-16k-32",
        "Heatmap: reads, 16 KiB, 32",
        heatmap!(32, 16384, 128, 200),
    ),
    (
        "heatmap-reads-16k-2048",
        "Heatmap: reads, 16 KiB, 2,048",
        heatmap!(2048, 16384, 128, 700),
    ),
];
