use standby_control::session::NodeSession;
use standby_operator_core::model::ArchiveReport;
use tokio::sync::Notify;

use super::*;
use crate::clock::Clock;

fn task(config: watch::Receiver<Option<v1::order::Order>>) -> Task<ArchiveReport> {
    Task {
        target: Target {
            pod: String::new(),
            uid: String::new(),
            address: String::new(),
        },
        shared: StreamConfig {
            namespace: "default".into(),
            cluster: "db".into(),
            clock: Clock::start(),
            wake: Arc::new(Notify::new()),
            tls: watch::channel(None).1,
            heartbeat: Micros::from_millis(1_000),
            runtime: tokio::runtime::Handle::current(),
        },
        report: Arc::default(),
        config,
    }
}

#[tokio::test(start_paused = true)]
async fn every_session_starts_with_the_configuration_and_ends_when_the_archiver_is_silent() {
    let config = v1::ArchiveConfig {
        base_after_unix_ms: 7,
        ..v1::ArchiveConfig::default()
    };
    let (_sender, receiver) = watch::channel(Some(v1::order::Order::Archive(config.clone())));
    let mut task = task(receiver);
    for _ in 0..2 {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let archiver = async {
            let mut session = NodeSession::new(theirs);
            let mut configs = Vec::new();
            let archive = Some(v1::ArchiveReport {
                failure_reason: "AccessDenied".into(),
                ..v1::ArchiveReport::default()
            });
            let report = v1::Report {
                archive,
                ..v1::Report::default()
            };
            session.send(&report).unwrap();
            while let Ok(Some(order)) = session.recv().await {
                if let Some(v1::order::Order::Archive(config)) = order.order {
                    configs.push(config);
                }
            }
            configs
        };
        let (ended, configs) = tokio::join!(task.exchange(OperatorSession::new(ours)), archiver);
        assert!(matches!(ended, Err(SessionError::Timeout)));
        assert_eq!(configs, std::slice::from_ref(&config));
        let report = task.report.lock().take().expect("a report");
        assert_eq!(report.failure.unwrap().0, "AccessDenied");
        assert_eq!(report.catalog, None, "the store was not listed");
    }
}

#[test]
fn shared_names_equal_those_of_the_node() {
    use standby_api::reasons::BackupReason;
    use standby_control::{archive as node, mirror};

    assert_eq!(standby_operator_core::resources::backup::SITE, node::SITE);
    for reason in [
        node::INVALID_CONFIGURATION,
        node::STORE_UNREACHABLE,
        node::ACCESS_DENIED,
        node::BUCKET_NOT_FOUND,
        node::ARCHIVE_NOT_FOUND,
        node::ARCHIVE_AMBIGUOUS,
        node::ARCHIVE_CONFLICT,
        node::ARCHIVE_DAMAGED,
        node::NEWER_FORMAT,
        node::WRONG_KEY,
        node::TARGET_OUT_OF_RANGE,
        node::TARGET_AMBIGUOUS,
        node::INVALID_SNAPSHOT,
        node::SOURCE_UNREACHABLE,
        node::VOLUME_ERROR,
        mirror::SOURCE_ACCESS_DENIED,
        mirror::SOURCE_COMPACTED,
        mirror::SOURCE_UNSUPPORTED,
        mirror::SOURCE_CHANGED,
        mirror::SOURCE_ALARM,
        mirror::SOURCE_AUTH_CHANGED,
        mirror::SOURCE_EXCEEDS_QUOTA,
        mirror::SOURCE_EXCEEDS_MEMORY,
        mirror::SOURCE_EXCEEDS_VOLUME,
        mirror::COPY_INCOMPLETE,
        mirror::SOURCE_RUNNING,
        mirror::HASH_MISMATCH,
        mirror::TARGET_UNREACHABLE,
        mirror::CUTOVER_ABORTED,
    ] {
        assert!(reason.parse::<BackupReason>().is_ok(), "{reason}");
    }
}
