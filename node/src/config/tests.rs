use std::path::Path;

use standby_core::route::{ZEO_READ_ONLY_PORT, ZEO_READ_WRITE_PORT};
use standby_etcd::interface::Quota;

use super::*;

fn parse(args: &[&str]) -> Result<Config, String> {
    let args = std::iter::once("standby-node").chain(args.iter().copied());
    Config::from_args(Config::command(), args.map(OsString::from).collect())
        .map_err(|error| error.to_string())
}

#[test]
fn clap_definition_is_valid() {
    Config::command().debug_assert();
}

#[test]
fn standalone_serves_loopback_only() {
    let config = parse(&["--standalone", "--data-dir", "d"]).expect("valid arguments");
    assert_eq!(config.client_address().to_string(), "127.0.0.1:2379");
    assert_eq!(config.probe_address(), None);
}

#[test]
fn invalid_value_names_its_flag() {
    let error = parse(&["--standalone", "--data-dir", "d", "--client-listen", "here"]);
    assert!(
        error
            .expect_err("invalid address")
            .contains("--client-listen")
    );
    let error = parse(&[&CLUSTER_ZEO[..], &["--name", "No_Name"]].concat());
    assert!(error.expect_err("invalid name").contains("--name"));
    let error = parse(&["--standalone", "--data-dir", "d", "--name", "a\nb"]);
    assert!(error.expect_err("invalid name").contains("--name"));
}

#[test]
fn standalone_node_takes_the_flags_of_etcd() {
    let config = parse(&[
        "--standalone",
        "--data-dir=d",
        "--name=first",
        "--name=Etcd_1.example",
        "--listen-client-urls=http://localhost:4001,unix:///run/etcd.sock",
        "--watch-progress-notify-interval=10m0s",
        "--enable-grpc-gateway",
    ]);
    let config = config.expect("valid arguments");
    assert_eq!(config.name, "Etcd_1.example");
    assert_eq!(config.client_address().to_string(), "127.0.0.1:4001");
    assert_eq!(
        config.client_url(),
        "http://localhost:4001,unix:///run/etcd.sock"
    );
    assert_eq!(config.etcd.watch_progress_interval_ms, Some(600_000));
}

#[test]
fn half_disk_quota_follows_the_disk_size() {
    let with = |value: &str| {
        let flag = format!("--quota-backend-bytes={value}");
        let config = parse(&["--standalone", "--data-dir", "d", &flag])?;
        Ok::<_, String>(config.etcd.quota_backend_bytes.expect("the quota is set"))
    };
    let half = with("half-disk").expect("valid quota");
    assert_eq!(half.bytes(1 << 30), 248 << 20);
    assert_eq!(half.bytes(448 << 20), 16 << 20, "the minimum quota");
    assert_eq!(half.bytes(100 << 30), 2 << 30, "capped at etcd's default");
    assert_eq!(with("17").expect("valid quota").bytes(1 << 30), 17);
    assert!(
        with("half")
            .expect_err("invalid value")
            .contains("half-disk")
    );
}

#[test]
fn unknown_log_level_is_rejected() {
    let with = |value: &str| parse(&["--standalone", "--data-dir", "d", "--log-level", value]);
    for invalid in ["inof", "info,standby_node=dbug", "standby_node"] {
        let error = with(invalid).expect_err("invalid value");
        assert!(error.contains("--log-level"), "{error}");
    }
    for valid in ["debug", "info,standby_node=trace", "off"] {
        assert_eq!(with(valid).expect("valid filter").log_level, valid);
    }
}

#[test]
fn log_segment_and_retention_sizes_are_validated() {
    let with = |flag: &str, value: &str| parse(&["--standalone", "--data-dir", "d", flag, value]);
    let config = with("--log-segment-bytes", "4194304").expect("the minimum is valid");
    assert_eq!(config.log_segment_bytes, Some(4 << 20));
    for invalid in ["4190208", "4194305", "2147483648", "65M"] {
        let error = with("--log-segment-bytes", invalid).expect_err("invalid segment size");
        assert!(error.contains("multiple of 4096"), "{error}");
    }
    assert!(with("--log-retain-bytes", "1048575").is_err());
    assert!(with("--log-retain-bytes", "1048576").is_ok());
}

#[test]
fn cluster_node_requires_cluster_id_and_tls_dir() {
    let error = parse(&["--data-dir", "d"]).expect_err("required flags are missing");
    assert!(
        error.contains("--cluster-id") && error.contains("--tls-dir"),
        "{error}"
    );
}

#[test]
fn insecure_mode_requires_loopback_addresses() {
    let common = [
        "--data-dir",
        "d",
        "--cluster-id",
        "c",
        "--insecure-loopback",
    ];
    let error = parse(&common).expect_err("the default is not a loopback address");
    assert!(error.contains("--client-listen is 0.0.0.0:2379"), "{error}");
}

const STANDALONE_ZEO: [&str; 4] = ["--standalone", "--data-dir=d", "--interface", "zeo"];
const CLUSTER_ZEO: [&str; 4] = [
    "--cluster-id=c",
    "--data-dir=d",
    "--tls-dir=t",
    "--interface=zeo",
];

#[test]
fn zeo_has_its_own_default_ports() {
    let ports = |args: &[&str]| {
        let config = parse(args).expect("valid arguments");
        let read_only = config
            .read_only_address()
            .map(|address| address.to_string());
        (config.client_address().to_string(), read_only)
    };
    assert_eq!(ports(&STANDALONE_ZEO), ("127.0.0.1:8100".into(), None));
    let [read_write, read_only] =
        [ZEO_READ_WRITE_PORT, ZEO_READ_ONLY_PORT].map(|port| format!("0.0.0.0:{port}"));
    assert_eq!(ports(&CLUSTER_ZEO), (read_write, Some(read_only)));
}

#[test]
fn flag_of_the_other_interface_is_refused() {
    let error = parse(&[&STANDALONE_ZEO[..], &["--quota-backend-bytes=0"]].concat());
    let error = error.expect_err("a flag of etcd");
    assert!(
        error.contains("--quota-backend-bytes applies only to --interface etcd"),
        "{error}"
    );
    // Even its default value, since the user evidently meant the other interface.
    for flag in ["--zeo-storage=1", "--read-only-listen=[::1]:1"] {
        let error = parse(&["--standalone", "--data-dir=d", flag]).expect_err("a flag of ZEO");
        assert!(error.contains("only to --interface zeo"), "{error}");
    }
    let (_dir, name) = file("zeo-pack-gc: false\n");
    let error = parse(&["--standalone", "--data-dir=d", "--config", &name]);
    assert!(error.expect_err("a flag of ZEO").contains(&name));
    let config = parse(&[&STANDALONE_ZEO[..], &["--config", &name]].concat());
    assert!(!config.expect("valid arguments").zeo.server.pack_gc);
}

#[test]
fn standalone_only_zeo_flags_are_refused_in_a_cluster() {
    for flags in [
        &["--client-listen=/run/zeo.sock"][..],
        &["--zeo-blob-dir=b"],
        &["--zeo-read-only"],
        &["--zeo-tls-cert=c", "--zeo-tls-ca=a"],
    ] {
        parse(&[&STANDALONE_ZEO, flags].concat()).expect("valid arguments");
        let error = parse(&[&CLUSTER_ZEO, flags].concat()).expect_err("not standalone");
        assert!(error.contains("requires --standalone"), "{error}");
    }
}

#[test]
fn tls_settings_apply_or_refuse_the_start() {
    let with = |flags: &str| {
        let flags = format!("--standalone --data-dir=d {flags}");
        parse(&flags.split(' ').collect::<Vec<_>>())
    };
    let mixed = "--auto-tls --listen-client-urls=https://[::1]:1,http://[::1]:2";
    let zeo = "--interface=zeo --zeo-tls-cert=c --zeo-tls-ca=a";
    for (flags, missing) in [
        ("--client-tls=mutual", "--cert-file"),
        ("--client-tls=mutual --interface=zeo", "--cert-file"),
        ("--client-tls=server-only", "--cert-file"),
        ("--client-tls=mutual --auto-tls", "--trusted-ca-file"),
        (&format!("--client-tls=server-only {mixed}"), "https"),
        ("--auto-tls --listen-client-urls=http://[::1]:1", "an https"),
        ("--tls-min-version=TLS1.3", "--cert-file"),
        (&format!("--tls-min-version=TLS1.3 {zeo}"), "--cert-file"),
    ] {
        let error = with(flags).expect_err(flags);
        assert!(error.contains(missing), "{flags}: {error}");
    }
    for flags in [
        "--client-tls=disabled",
        "--client-tls=server-only --auto-tls",
        "--client-tls=mutual --auto-tls --trusted-ca-file=a",
        &format!("--client-tls=mutual {zeo}"),
        mixed,
    ] {
        with(flags).expect(flags);
    }
    let node = ["--data-dir=d", "--cluster-id=c", "--client-tls=mutual"];
    let error = parse(&[&node, &LOOPBACK[..]].concat()).expect_err("no certificates");
    assert!(error.contains("requires --tls-dir"), "{error}");
}

/// The loopback addresses that `--insecure-loopback` requires.
const LOOPBACK: [&str; 7] = [
    "--insecure-loopback",
    "--client-listen",
    "127.0.0.1:2379",
    "--peer-listen",
    "127.0.0.1:2380",
    "--control-listen",
    "127.0.0.1:2381",
];

#[test]
fn insecure_mode_restricts_probes_to_loopback() {
    let common = ["--data-dir", "d", "--cluster-id", "c"];
    let with = |more: &[&str]| parse(&[&common, &LOOPBACK[..], more].concat());
    let config = with(&[]).expect("the default is a loopback address");
    let probe = config.probe_address().expect("probes are enabled");
    assert_eq!(probe.to_string(), "127.0.0.1:2382");
    let error = with(&["--probe-listen", "0.0.0.0:2382"]).expect_err("not a loopback address");
    assert!(error.contains("--probe-listen is 0.0.0.0:2382"), "{error}");
}

/// Writes a config file, which exists until the returned directory is dropped.
fn file(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("node.yaml");
    std::fs::write(&file, text).expect("write the file");
    let name = file.to_str().expect("a UTF-8 path").to_owned();
    (dir, name)
}

const CLUSTER_NODE: &str = "name: db-1\ncluster-id: c\ndata-dir: d\ntls-dir: certificates\n\
                            client-tls: server-only\nstandalone: false\n\
                            quota-backend-bytes: 0\n";

#[test]
fn config_file_can_set_every_required_flag() {
    let (_dir, name) = file(CLUSTER_NODE);
    let config = parse(&["--config", &name]).expect("the file sets every required flag");
    assert_eq!(config.name, "db-1");
    assert_eq!(config.cluster_id.as_deref(), Some("c"));
    assert_eq!(config.tls_dir.as_deref(), Some(Path::new("certificates")));
    assert_eq!(config.client_tls, ClientTls::ServerOnly);
    assert_eq!(config.etcd.quota_backend_bytes, Some(Quota::Bytes(0)));
    assert!(!config.standalone);
}

#[test]
fn config_file_can_enable_standalone_and_insecure_mode() {
    let (_dir, name) = file("standalone: true\ndata-dir: d\n");
    assert!(parse(&["--config", &name]).expect("enough").standalone);
    let (_dir, name) = file("insecure-loopback: true\ndata-dir: d\ncluster-id: c\n");
    let error = parse(&["--config", &name]).expect_err("the default is not a loopback address");
    assert!(
        error.contains("--client-listen") && error.contains(&name),
        "{error}"
    );
    let arguments = [&["--config", &name], &LOOPBACK[1..]].concat();
    assert!(parse(&arguments).expect("enough").insecure_loopback);
}

#[test]
fn flag_conflicts_apply_to_the_config_file() {
    let (_dir, name) = file(CLUSTER_NODE);
    for flag in ["--standalone", "--insecure-loopback"] {
        let error = parse(&["--config", &name, flag]).expect_err("conflicts with tls-dir");
        for named in [flag, "--tls-dir", &name] {
            assert!(error.contains(named), "{named}: {error}");
        }
    }
}

#[test]
fn invalid_value_in_the_file_names_flag_and_file() {
    let (_dir, name) = file("client-listen: here\ndata-dir: d\n");
    let error = parse(&["--standalone", "--config", &name]).expect_err("invalid address");
    assert!(
        error.contains("--client-listen") && error.contains(&name),
        "{error}"
    );
    let (_dir, name) = file("standalone: perhaps\ndata-dir: d\n");
    let error = parse(&["--config", &name]).expect_err("not a boolean");
    assert!(
        error.contains("standalone") && error.contains(&name),
        "{error}"
    );
}

#[test]
fn flags_override_the_file() {
    let (_dir, name) = file("data-dir: from-file\nname: Not_A_Name\n");
    let config = parse(&["--standalone", "--config", &name, "--name", "flag"]);
    let config = config.expect("the file sets the other flags");
    assert_eq!(config.name, "flag");
    assert_eq!(config.data_dir, Path::new("from-file"));
}

#[test]
fn environment_overrides_the_file() {
    let (_dir, name) = file("data-dir: from-file\nstandalone: true\n");
    let with = |variable: &'static str| {
        let set = move |asked: &OsStr| asked == variable;
        file_arguments(&Config::command(), Path::new(&name), &[], set).expect("valid file")
    };
    assert_eq!(with("NONE"), ["--data-dir=from-file", "--standalone"]);
    assert_eq!(with("STANDBY_DATA_DIR"), ["--standalone"]);
    assert_eq!(with("STANDBY_STANDALONE"), ["--data-dir=from-file"]);
}

#[test]
fn etcds_file_sets_what_the_flags_take_and_one_error_lists_the_rest() {
    let taken = "name: 007\nwal-dir:\ncors: ''\nlog-level: off\nstandalone: yes\ndata-dir: d\n\
                 watch-progress-notify-interval: 5000000000\n\
                 cipher-suites: [\n  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\n  \
                 TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384\n]\n\
                 client-transport-security:\n  <<: {cert-file: c, key-file: k}\n  \
                 trusted-ca-file: t\n  client-cert-auth: on\n  auto-tls: false\n";
    let (_dir, name) = file(taken);
    let marked = format!("\u{feff}{taken}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&name, utf16).expect("write the file");
    let config = parse(&["--config-file", &name]).expect("valid file");
    assert_eq!((&*config.name, &*config.log_level), ("007", "off"));
    assert_eq!(config.tls.cert_file.as_deref(), Some(Path::new("c")));
    assert!(config.standalone && config.tls.client_cert_auth);
    assert_eq!(config.tls.cipher_suites.expect("two suites").len(), 2);
    assert_eq!(config.etcd.watch_progress_interval_ms, Some(5_000));

    let rest = "election-timeout: 1000\nlog-outputs: [stderr]\n\
                peer-transport-security: {cert-file: p}\n";
    let (_dir, name) = file(&format!("{taken}{rest}"));
    let error = parse(&[&format!("--config-file={name}")]).expect_err("keys for Raft");
    let keys = ": election-timeout, log-outputs, peer-transport-security\n";
    assert!(error.contains(keys), "{error}");
}

#[test]
fn unknown_key_in_the_file_is_rejected() {
    let (_dir, name) = file("data-directory: x\n");
    let error = parse(&["--standalone", "--config", &name]);
    assert!(error.expect_err("unknown flag").contains("data-directory"));
}

#[test]
fn sizes_and_durations_take_units() {
    let config = parse(&[
        "--standalone",
        "--data-dir=d",
        "--quota-backend-bytes=8Gi",
        "--auto-compaction-retention-ms=1h",
        "--watch-progress-interval-ms=30s",
        "--max-request-bytes=10Mi",
        "--max-txn-ops=10_000",
        "--log-segment-bytes=32Mi",
        "--log-retain-bytes=1G",
        "--memory-limit=256Mi",
    ]);
    let config = config.expect("valid arguments");
    let etcd = &config.etcd;
    assert_eq!(etcd.quota_backend_bytes, Some(Quota::Bytes(8 << 30)));
    assert_eq!(etcd.auto_compaction_retention_ms, Some(3_600_000));
    assert_eq!(etcd.watch_progress_interval_ms, Some(30_000));
    let limits = etcd.request_limits();
    assert_eq!((limits.bytes, limits.txn_ops), (10 << 20, 10_000));
    assert_eq!(config.log_segment_bytes, Some(32 << 20));
    assert_eq!(config.log_retain_bytes, Some(1_000_000_000));
    assert_eq!(
        [etcd.memory_limit, config.zeo.memory_limit],
        [Some(256 << 20); 2]
    );
}

#[test]
fn values_out_of_range_name_the_flag_and_what_is_valid() {
    for (flag, value, valid) in [
        ("--quota-backend-bytes", "-1", "such as"),
        ("--auto-compaction-retention-ms", "5s", "at least 60000 ms"),
        ("--watch-progress-interval-ms", "1", "at least 100 ms"),
        ("--max-request-bytes", "1Gi", "from 1024 to 16777216"),
        ("--max-request-bytes", "3Mi", "half of --log-segment-bytes"),
        ("--max-txn-ops", "0", "from 1 to"),
        ("--memory-limit", "512", "at least 128Mi"),
    ] {
        let error = parse(&[
            "--standalone",
            "--data-dir=d",
            "--log-segment-bytes=4Mi",
            flag,
            value,
        ]);
        let error = error.expect_err(value);
        assert!(error.contains(flag) && error.contains(valid), "{error}");
    }
}

#[test]
fn files_from_editors_and_templates_are_read() {
    let quota = |text: &str| {
        let (_dir, name) = file(text);
        let config = parse(&["--standalone", "--data-dir=d", "--config", &name]);
        config.expect(text).etcd.quota_backend_bytes
    };
    for text in [
        "\u{feff}quota-backend-bytes: 5000000\nname: a\n",
        "\u{feff}# comment\r\nquota-backend-bytes: 5M\r\nname: a\r\n",
        "---\nquota-backend-bytes: 5e+06\n",
        "quota-backend-bytes: 5_000_000\nlog-level:\n",
    ] {
        assert_eq!(quota(text), Some(Quota::Bytes(5_000_000)), "{text:?}");
    }
    for text in ["", "# comment\n", "---\n", "quota-backend-bytes:\n"] {
        assert_eq!(quota(text), None, "{text:?}");
    }
}

#[test]
fn ha_port_opens_by_default_only_next_to_the_default_client_port() {
    let address = |flags: &[&str]| {
        let node = ["--cluster-id=c", "--data-dir=d", "--tls-dir=t"];
        let config = parse(&[&node[..], flags].concat());
        config.map(|config| config.ha_address().map(|address| address.to_string()))
    };
    for (flag, expected) in [
        ("--client-listen=0.0.0.0:2379", Some("0.0.0.0:2384")),
        ("--client-listen=10.0.0.1:2379", Some("10.0.0.1:2384")),
        ("--client-listen=0.0.0.0:4001", None),
        ("--ha-listen=0.0.0.0:4002", Some("0.0.0.0:4002")),
        ("--never-promote", None),
        ("--interface=zeo", None),
    ] {
        assert_eq!(address(&[flag]), Ok(expected.map(str::to_owned)), "{flag}");
    }
    let ha = "--ha-listen=0.0.0.0:4002";
    for refused in [
        address(&[ha, "--never-promote"]).map(drop),
        address(&[ha, "--interface=zeo"]).map(drop),
        parse(&[ha, "--standalone", "--data-dir=d"]).map(drop),
    ] {
        assert!(refused.expect_err("no HA port").contains("--ha-listen"));
    }
}
