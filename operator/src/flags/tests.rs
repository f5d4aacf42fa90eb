use super::*;
use clap::CommandFactory;

#[test]
fn flags_are_consistent() {
    Flags::command().debug_assert();
}

#[test]
fn default_lease_times_are_valid() {
    let flags = Flags::parse_from(["op", "--node-image", "i", "--identity", "a"]);
    assert_eq!(flags.lease_times(), LeaseTimes::default());
    assert_eq!(flags.lease_times().check(), Ok(()));
}

#[test]
fn namespaces_are_split_and_empty_ones_dropped() {
    let text = [
        "op",
        "--node-image",
        "i",
        "--identity",
        "a",
        "--watch-namespaces",
        "a, b,",
    ];
    assert_eq!(Flags::parse_from(text).namespaces(), ["a", "b"]);
}

fn parse(more: &[&str]) -> Result<Flags, clap::Error> {
    Flags::try_parse_from([&["op", "--node-image=i", "--identity=a"], more].concat())
}

#[test]
fn default_requests_can_be_changed_or_turned_off() {
    let requests =
        |more: &[&str]| serde_json::json!(parse(more).unwrap().settings().default_requests);
    assert_eq!(
        requests(&[]),
        serde_json::json!({"cpu": "100m", "memory": "128Mi"})
    );
    let changed = requests(&["--node-cpu-request=0", "--node-memory-request=1Gi"]);
    assert_eq!(changed, serde_json::json!({"memory": "1Gi"}));
    let error = parse(&["--node-memory-request=1GB"])
        .unwrap_err()
        .to_string();
    assert!(error.contains("must be a quantity"), "{error}");
}

#[test]
fn cluster_domain_is_normalized_and_checked() {
    assert_eq!(parse(&[]).unwrap().settings().cluster_domain, None);
    let other = parse(&["--cluster-domain=K8s.Example."])
        .unwrap()
        .settings();
    assert_eq!(other.cluster_domain.as_deref(), Some("k8s.example"));
    assert!(parse(&["--cluster-domain=a b"]).is_err());
}

#[test]
fn rollout_limits_have_defaults_and_are_never_negative() {
    let settings = parse(&[]).unwrap().settings();
    assert_eq!(settings.rollout_max_concurrent, 5);
    assert_eq!(settings.rollout_soak, Micros::from_millis(300_000));
    assert_eq!(
        parse(&["--rollout-soak=0s"]).unwrap().rollout_soak,
        Micros(0)
    );
    for flag in [
        "--rollout-soak=-1m",
        "--rollout-soak=5",
        "--rollout-max-concurrent=-1",
    ] {
        let error = parse(&[flag]).unwrap_err().to_string();
        assert!(error.contains("--rollout-"), "{error}");
    }
}
