use clap::CommandFactory as _;

use super::*;
use crate::config::Config;

#[test]
fn mistyped_and_etcd_variables_are_named_with_the_closest_setting() {
    for (name, hint) in [
        ("STANDBY_QUOTA_BACKEND_BYTE", "STANDBY_QUOTA_BACKEND_BYTES?"),
        ("ETCD_QUOTA_BACKEND_BYTES", "STANDBY_QUOTA_BACKEND_BYTES?"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "COMPACTION_RETENTION?"),
        ("ETCD_INITIAL_CLUSTER", "--help"),
    ] {
        let text = warning(&Config::command(), name).expect(name);
        assert!(text.contains(name) && text.contains(hint), "{text}");
    }
}

#[test]
fn settings_and_unrelated_variables_cause_no_warning() {
    for name in [
        "STANDBY_DATA_DIR",
        "STANDBY_ZEO_STORAGE",
        "PATH",
        "ETCDCTL_API",
        "ETCD_RW_SERVICE_HOST",
        "ETCD_PORT_2379_TCP_ADDR",
        "STANDBY_METRICS_SERVICE_PORT",
    ] {
        assert_eq!(warning(&Config::command(), name), None);
    }
}
