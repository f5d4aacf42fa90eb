//! What nodes report about packet loss, MTU black holes and CPU limits. These tests need root and
//! `nft`.

use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use etcd_client::Client;
use standby_control::v1;
use standby_testkit::{Cgroup, ClusterSpec, LoopbackCluster};

use crate::support::{binary, client, start};

const TIMEOUT: Duration = Duration::from_mins(2);
/// Set in the copy of this program that runs in a network namespace of its own.
const ISOLATED: &str = "STANDBY_TEST_ISOLATED";

fn run(command: &mut Command) {
    let status = command.status();
    assert!(
        status.as_ref().is_ok_and(ExitStatus::success),
        "{command:?}: {status:?}"
    );
}

/// Writes until the three nodes' reports satisfy `holds`.
async fn write_until(
    cluster: &LoopbackCluster,
    holds: impl Fn(&[v1::Pressure]) -> bool,
) -> Vec<v1::Pressure> {
    let mut client = client::<Client>(cluster, 0).await;
    let started = Instant::now();
    loop {
        for _ in 0..20 {
            client.put("key", "value", None).await.expect("put");
        }
        let mut reports = Vec::new();
        for at in 0..3 {
            let report = cluster.fresh_report(at).await.expect("a report");
            reports.push(report.pressure.unwrap_or_default());
        }
        if holds(&reports) {
            eprintln!("after {:?}: {reports:?}", started.elapsed());
            return reports;
        }
        assert!(started.elapsed() < TIMEOUT, "{reports:?}");
    }
}

fn link(reports: &[v1::Pressure], from: usize, to: usize) -> v1::LinkLoss {
    let mut links = reports[from].links.iter();
    let link = links.find(|link| link.peer == format!("node-{to}"));
    link.cloned().unwrap_or_default()
}

/// Whether this process has a network namespace of its own. If not, it runs `test` in a copy that has.
fn is_isolated(test: &str) -> bool {
    if std::env::var_os(ISOLATED).is_none() {
        let mut copy = Command::new("unshare");
        copy.arg("--net")
            .arg(std::env::current_exe().expect("this program"));
        copy.args(["--exact", test, "--include-ignored", "--nocapture"]);
        let output = copy.env(ISOLATED, "1").output().expect("run unshare");
        let [stdout, stderr] = [output.stdout, output.stderr].map(String::from_utf8);
        eprintln!("{}", stderr.expect("text"));
        assert!(
            stdout
                .as_ref()
                .is_ok_and(|output| output.contains("1 passed")),
            "{stdout:?}"
        );
        return false;
    }
    run(Command::new("ip").args(["link", "set", "lo", "up"]));
    true
}

/// Replaces the packet filter by one that drops what matches `selector`, to (`dport`) or from (`sport`)
/// the primary's peer port.
fn drop_packets(cluster: &LoopbackCluster, direction: &str, selector: &str) {
    let address = cluster.node(0).peer_address();
    let (_, port) = address.rsplit_once(':').expect("a port");
    run(Command::new("nft").arg(format!(
        "table inet loss\ndelete table inet loss\n\
         table inet loss {{\nchain input {{\ntype filter hook input priority 0;\n\
         tcp {direction} {port} {selector} drop\n}}\n}}\n"
    )));
}

/// Drops 5 % of the packets in one direction.
async fn loss_is_located(test: &str, direction: &str) {
    if !is_isolated(test) {
        return;
    }
    let cluster = start::<Client>(3).await;
    let reports = write_until(&cluster, |reports| {
        link(reports, 0, 2).sent.min(link(reports, 2, 0).sent) > 0
    })
    .await;
    assert_eq!(
        link(&reports, 1, 2).sent,
        0,
        "followers probe only on suspicion"
    );

    drop_packets(&cluster, direction, "numgen random mod 20 0");
    let lossy = |follower| {
        if direction == "dport" {
            (follower, 0)
        } else {
            (0, follower)
        }
    };
    let reports = write_until(&cluster, |reports| {
        [(1, 2), (2, 1)].into_iter().all(|(follower, other)| {
            let (from, to) = lossy(follower);
            link(reports, from, to).lossy_for_us >= 3_000_000
                && link(reports, follower, other).sent >= 200
        })
    })
    .await;
    for (from, to) in [(1, 2), (2, 1)] {
        assert_eq!(link(&reports, from, to).lossy_for_us, 0, "{reports:?}");
    }
}

#[tokio::test]
#[ignore = "waits for ten seconds of packet loss"]
async fn loss_on_the_way_to_the_primary_is_located() {
    loss_is_located(
        "pressure::loss_on_the_way_to_the_primary_is_located",
        "dport",
    )
    .await;
}

#[tokio::test]
#[ignore = "waits for ten seconds of packet loss"]
async fn loss_on_the_way_from_the_primary_is_located() {
    loss_is_located(
        "pressure::loss_on_the_way_from_the_primary_is_located",
        "sport",
    )
    .await;
}

/// Waits until the arrivals and losses of the probes from node 1 to the node `to` satisfy `holds`.
async fn await_probes(cluster: &LoopbackCluster, to: usize, holds: impl Fn(u32, u32) -> bool) {
    let started = Instant::now();
    loop {
        let report = cluster.fresh_report(1).await.expect("a report");
        let probes = report.pressure.unwrap_or_default().mtu_probes;
        let found = probes.iter().find(|one| one.peer == format!("node-{to}"));
        if found.is_some_and(|found| holds(found.arrived, found.lost)) {
            return;
        }
        assert!(started.elapsed() < TIMEOUT, "{probes:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
#[ignore = "waits for half a minute of probes"]
async fn only_a_black_hole_loses_mtu_probes() {
    if !is_isolated("pressure::only_a_black_hole_loses_mtu_probes") {
        return;
    }
    run(Command::new("ip").args(["link", "set", "lo", "mtu", "1500"]));
    let spec = ClusterSpec {
        nodes: 3,
        client_tls: &["mutual"; 3],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(binary(), spec).await;
    let cluster = cluster.expect("start the cluster");
    await_probes(&cluster, 0, |arrived, _| arrived > 0).await;

    // Only a packet of exactly the MTU is too large.
    drop_packets(&cluster, "dport", "meta length 1500");
    await_probes(&cluster, 0, |_, lost| lost >= 2).await;
    await_probes(&cluster, 2, |arrived, _| arrived >= 2).await;

    drop_packets(&cluster, "dport", "");
    await_probes(&cluster, 0, |arrived, lost| arrived + lost == 0).await;

    cluster.node(0).signal("STOP").expect("stop the process");
    drop_packets(&cluster, "dport", "meta length > 1500");
    await_probes(&cluster, 0, |arrived, _| arrived >= 2).await;
    cluster.node(0).signal("CONT").expect("resume the process");
    await_probes(&cluster, 0, |arrived, _| arrived >= 3).await;
    for at in 0..3 {
        let log = cluster.node(at).log();
        assert!(!log.contains("rejected a peer connection"), "{log}");
    }
}

#[tokio::test]
#[ignore = "waits for seconds of throttling"]
async fn a_primary_with_4_percent_of_a_cpu_reports_it() {
    let group = Cgroup::with_cpu(4_000).expect("create a cgroup");
    let cluster = start::<Client>(3).await;
    let pid = cluster.node(0).pid().expect("the primary runs");
    group.add(pid).expect("move the primary");
    let cpu = |reports: &[v1::Pressure], at: usize| reports[at].cpu.unwrap_or_default();
    // The waiting alone would reveal a limit that the node cannot see.
    let reports = write_until(&cluster, |reports| {
        cpu(reports, 0)
            .throttled_for_us
            .min(cpu(reports, 0).starved_for_us)
            >= 5_000_000
    })
    .await;
    assert_eq!(cpu(&reports, 0).limit, 40);
    assert_eq!(cpu(&reports, 1).throttled_for_us, 0);
}
