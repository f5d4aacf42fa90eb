use clap::{Args as _, CommandFactory as _};
use standby_etcd::auth::AuthOptions;

use super::*;
use crate::config::{ClientTlsOptions, Config};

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
fn only_security_settings_that_have_no_effect_are_refused() {
    let command = Config::command();
    let checked = |name: &str, value: &str| check(&command, name, value.as_ref());
    // Every flag that secures the client port, under etcd's prefix.
    let flags = ClientTlsOptions::augment_args(AuthOptions::augment_args(clap::Command::new("")));
    for own in flags.get_arguments().filter_map(clap::Arg::get_env) {
        let own = own.to_str().unwrap();
        assert_eq!(checked(own, "true"), Ok(()));
        let error = checked(&own.replace("STANDBY", "ETCD"), "true").expect_err(own);
        assert!(error.contains(&format!("did you mean {own}?")), "{error}");
    }
    for name in [
        "ETCD_CONFIG_FILE",
        "ETCD_HOST_WHITELIST",
        "ETCD_LISTEN_CLIENT_URLS",
        "ETCD_ROOT_PASSWORD",
        "STANDBY_TRUSTED_CA",
        "STANDBY_ZEO_TLS_CERT_FILE",
    ] {
        assert!(checked(name, "x").expect_err(name).contains(name));
    }
    for (name, value) in [
        ("ETCD_AUTO_TLS", "false"),
        ("ETCD_CERT_FILE", ""),
        ("ETCD_NAME", "a"),
        ("ETCD_AUTO_COMPACTION_MODE", "periodic"),
        ("ETCDCTL_CERT", "tls.crt"),
        ("ETCD_TLS_SERVICE_HOST", "10.0.0.1"),
        ("ETCD_TLS_PORT", "tcp://10.0.0.1:2379"),
        ("ETCD_SERVICE_PORT_CLIENT_TLS", "2379"),
    ] {
        assert_eq!(checked(name, value), Ok(()), "{name}");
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
