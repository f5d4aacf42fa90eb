use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::counters::ThreadTimes;
use super::*;
use crate::limits::PRESSURE_WINDOW;

const SECOND: Duration = Duration::from_secs(1);

fn root_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, format!("{text}\n")).unwrap();
    }
    root
}

fn quota(files: &[(&str, &str)]) -> Option<(u64, u64)> {
    Quota::read(root_with(files).path()).map(|quota| (quota.millicores, quota.exhausted_us))
}

#[test]
fn a_cgroup_v2_quota_is_the_lowest_of_all_ancestors() {
    let own = ("proc/self/cgroup", "0::/pod/node");
    let unlimited = ("sys/fs/cgroup/pod/node/cpu.max", "max 100000");
    assert_eq!(quota(&[own, unlimited]), None);
    let files = [
        own,
        ("sys/fs/cgroup/pod/node/cpu.max", "200000 100000"),
        ("sys/fs/cgroup/pod/cpu.max", "25000 50000"),
        (
            "sys/fs/cgroup/pod/cpu.stat",
            "usage_usec 9\nnr_periods 40\nnr_throttled 30\nthrottled_usec 7",
        ),
    ];
    assert_eq!(quota(&files), Some((500, 1_500_000)));
}

#[test]
fn a_cgroup_v1_quota_is_found_where_a_container_mounts_it() {
    let with = |limit| {
        quota(&[
            (
                "proc/self/cgroup",
                "3:cpuset:/\n2:cpu,cpuacct:/pod/node\n0::/",
            ),
            ("sys/fs/cgroup/cpu/cpu.cfs_quota_us", limit),
            ("sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000"),
            (
                "sys/fs/cgroup/cpu/cpu.stat",
                "nr_periods 4\nnr_throttled 3\nthrottled_time 9",
            ),
        ])
    };
    assert_eq!(with("4000"), Some((40, 300_000)));
    assert_eq!([with("-1"), with(""), quota(&[])], [None; 3]);
}

#[test]
fn threads_idle_time_and_traffic_are_read_from_proc() {
    let devices = "Inter-|   Receive  |  Transmit\n face |bytes packets|bytes\n    \
                   lo: 999 1 0 0 0 0 0 0 999 1 0 0 0 0 0 0\n  \
                   eth0: 1200 9 0 0 0 0 0 0 3400 8 0 0 0 0 0 0";
    let root = root_with(&[
        ("proc/uptime", "25507.31 812.05"),
        ("proc/self/task/7/schedstat", "1787568 38148452 3"),
        ("proc/self/task/8/stat", "a thread without statistics"),
        ("proc/self/net/dev", devices),
    ]);
    let expected = CpuCounters {
        quota: None,
        threads: [(
            "7".into(),
            ThreadTimes {
                running_us: 1_787,
                waiting_us: 38_148,
            },
        )]
        .into(),
        host_idle_us: 812_050_000,
    };
    assert_eq!(CpuCounters::read(root.path()), Some(expected));
    let traffic = Traffic {
        received_bytes: 1_200,
        sent_bytes: 3_400,
    };
    assert_eq!(Traffic::read(root.path()), traffic);
    assert_eq!(CpuCounters::read(root_with(&[]).path()), None);
}

/// The result of readings that each give the milliseconds spent running, waiting, with an exhausted
/// quota, and idle at the host.
fn cpu_after(seconds: impl IntoIterator<Item = [u64; 4]>) -> v1::CpuPressure {
    let mut meter = CpuMeter::default();
    let mut totals = [0; 4];
    let mut result = None;
    for second in [[0; 4]].into_iter().chain(seconds) {
        totals = [0, 1, 2, 3].map(|at| totals[at] + second[at] * 1_000);
        let counters = CpuCounters {
            threads: [(
                "1".into(),
                ThreadTimes {
                    running_us: totals[0],
                    waiting_us: totals[1],
                },
            )]
            .into(),
            quota: Some(Quota {
                millicores: 40,
                exhausted_us: totals[2],
            }),
            host_idle_us: totals[3],
        };
        result = meter.record(counters, SECOND);
    }
    result.unwrap()
}

#[test]
fn a_busy_process_is_neither_throttled_nor_starved() {
    let cases = [
        ([40, 2_900, 1_000, 0], [6, 6]),
        ([40, 960, 0, 0], [0, 6]),
        ([1_000, 500, 1_000, 0], [6, 0]),
        // It uses its whole host, has a busy neighbor, or is nearly idle.
        ([1_900, 9_000, 0, 0], [0, 0]),
        ([300, 900, 400, 0], [0, 0]),
        ([5, 100, 0, 0], [0, 0]),
    ];
    for (second, expected) in cases {
        let cpu = cpu_after([second; 6]);
        let lasted = [cpu.throttled_for_us, cpu.starved_for_us];
        assert_eq!(lasted.map(|us| us / 1_000_000), expected, "{second:?}");
        assert_eq!((cpu.used, cpu.limit), (second[0], 40));
    }
}

#[test]
fn a_shortage_fades_before_its_host_counts_as_idle() {
    let after = |calm| {
        let shortage = std::iter::repeat_n([40, 960, 1_000, 0], 60);
        let cpu = cpu_after(shortage.chain(std::iter::repeat_n([40, 0, 0, 1_900], calm)));
        (cpu.starved_for_us / 1_000_000, cpu.host_idle)
    };
    let expected = [(20, 0), (14, 0), (0, 0), (0, 0), (0, 1_900), (0, 1_900)];
    assert_eq!([0, 6, 7, 9, 10, 20].map(after), expected);
}

#[test]
fn a_late_reading_does_not_prolong_a_past_shortage() {
    let (starved, calm) = ([40, 960, 0, 0], [40, 0, 0, 1_900]);
    for late in 0..9 {
        let mut seconds = [&[starved; 60][..], &[calm; 10]].concat();
        seconds[60 + late] = starved;
        assert_eq!(cpu_after(seconds).starved_for_us, 0, "{late}");
    }
}

#[test]
fn starvation_adds_up_across_short_lulls() {
    let (starved, calm) = ([[40, 960, 0, 0]; 8], [[40, 0, 0, 1_900]; 4]);
    let cpu = cpu_after([&starved[..], &calm, &starved, &calm].concat());
    assert_eq!((cpu.starved_for_us / 1_000_000, cpu.host_idle), (8, 0));
}

/// Feeds seconds of 100 segments, with these retransmissions and duplicates. Returns for how many
/// seconds the link has been lossy at most.
fn lossy_seconds(links: &mut Links, seconds: &[(u32, u32)]) -> u64 {
    let record = |&(retransmitted, duplicates)| {
        let segments = Segments {
            sent: 100,
            retransmitted,
            duplicates,
            ..Segments::default()
        };
        links.record(vec![("db-1".into(), segments)], SECOND)[0].lossy_for_us / 1_000_000
    };
    seconds.iter().map(record).max().unwrap()
}

#[test]
fn only_lasting_loss_adds_up() {
    let lasted = |seconds: &[_]| lossy_seconds(&mut Links::default(), seconds);
    assert_eq!(lasted(&[(5, 0); 16]), 16);
    assert_eq!(lasted(&[(1, 0); 16]), 0);
    assert_eq!(lasted(&[(5, 5); 16]), 0, "the peer was only slow");
    assert_eq!(lasted(&[&[(90, 0)][..], &[(0, 0); 15]].concat()), 3);
}

#[test]
fn fast_traffic_before_the_loss_hides_it_only_briefly() {
    let mut links = Links::default();
    let fast = Segments {
        sent: 5_000,
        ..Segments::default()
    };
    for _ in 0..PRESSURE_WINDOW {
        links.record(vec![("db-1".into(), fast)], SECOND);
    }
    assert_eq!(lossy_seconds(&mut links, &[(5, 0); 10]), 8);
}

#[test]
fn a_link_is_suspect_in_either_direction_until_it_is_forgotten() {
    let mut links = Links::default();
    lossy_seconds(&mut links, &[(0, 0); 3]);
    assert!(!links.suspects("db-1"));
    lossy_seconds(&mut links, &[(5, 0)]);
    let incoming = Segments {
        received: 100,
        out_of_order: 2,
        ..Segments::default()
    };
    links.record(vec![("db-2".into(), incoming)], SECOND);
    assert!(links.suspects("db-1") && links.suspects("db-2"));
    let left = (0..PRESSURE_WINDOW).map(|_| links.record(Vec::new(), SECOND).len());
    assert_eq!(left.collect::<Vec<_>>(), [2, 2, 2, 2, 2, 2, 2, 2, 1, 0]);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_kernel_counts_the_segments_of_one_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut client = TcpStream::connect(address).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    for _ in 0..3 {
        client.write_u8(1).await.unwrap();
        server.read_u8().await.unwrap();
    }
    let ends = [&client, &server].map(|stream| Endpoints::of(stream).unwrap());
    let [sender, receiver] = ends.map(|endpoints| tcp_info::read(endpoints).unwrap());
    assert_eq!(
        (sender.sent - sender.retransmitted, sender.received),
        (3, 0)
    );
    assert!(receiver.received >= 3 && receiver.sent == 0, "{receiver:?}");
    drop(server);
    assert!(tcp_info::read(ends[1]).is_err());
}
