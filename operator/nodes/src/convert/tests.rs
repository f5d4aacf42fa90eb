use super::*;

#[test]
fn report_without_a_node_is_rejected() {
    let error = report(v1::Report::default(), "pod", Micros(0)).expect_err("the node is missing");
    assert_eq!(error.to_string(), "report: node is missing");
}

#[test]
fn milli_phi_and_milliseconds_are_converted() {
    let node = v1::NodeId {
        name: "db-1".into(),
        volume: "00ff".into(),
    };
    let link = v1::PrimaryLink {
        state: v1::LinkState::Silent.into(),
        silent_ms: 1_700,
        phi_milli: 8_500,
        commits_stuck_ms: 0,
    };
    let wire = v1::Report {
        node: Some(node),
        primary_link: Some(link),
        ..v1::Report::default()
    };
    let link = report(wire, "pod", Micros(0))
        .expect("whole")
        .link
        .expect("has a link");
    assert_eq!(link.state, LinkState::Silent);
    assert_eq!(link.silent, Micros::from_millis(1_700));
    assert!((link.phi - 8.5).abs() < f64::EPSILON);
}

#[test]
fn what_a_node_does_not_know_of_its_writes_stays_unknown() {
    for (last_write_ms, written) in [(None, None), (Some(1_799_089_207_079), Some(false))] {
        let wire = v1::Report {
            node: Some((&standby_core::NodeId::new("db-1", "00ff")).into()),
            last_write_unix_ms: last_write_ms,
            written_since_restore: written,
            ..v1::Report::default()
        };
        let report = report(wire, "pod", Micros(0)).expect("whole");
        assert_eq!(report.last_write_ms, last_write_ms);
        assert_eq!(report.storage.written_since_restore, written);
    }
}

#[test]
fn pod_ports_match_the_protocol() {
    use standby_operator_core::resources::limits;
    let built = [limits::PORT_PEER, limits::PORT_CONTROL, limits::PORT_PROBE];
    let state = [
        standby_control::PEER_PORT,
        standby_control::CONTROL_PORT,
        standby_control::PROBE_PORT,
    ];
    assert_eq!(built, state);
}

#[test]
fn version_gates_are_converted() {
    let node = v1::NodeId {
        name: "db-1".into(),
        volume: "00ff".into(),
    };
    let peer = v1::PeerReport {
        node: Some(node.clone()),
        lag_bytes: 7,
        ..v1::PeerReport::default()
    };
    let wire = v1::Report {
        node: Some(node),
        peers: vec![peer],
        level_max: 3,
        level: 2,
        has_holes: true,
        forwards: true,
        refused: "unknown command".into(),
        ..v1::Report::default()
    };
    let report = report(wire, "pod", Micros(0)).expect("a valid report");
    assert_eq!((report.level_max, report.level), (3, 2));
    assert_eq!((report.has_holes, report.peers[0].lag_bytes), (true, 7));
    assert!(report.forwards);
    assert_eq!(report.refused_command.as_deref(), Some("unknown command"));
}

#[test]
fn scrub_findings_are_significant_and_progress_is_not() {
    let converted = |verified_bytes, findings| {
        let scrub = v1::ScrubReport {
            pass: Some(v1::ScrubPass {
                verified_bytes,
                ..v1::ScrubPass::default()
            }),
            answered: vec!["first".into()],
            findings: vec![v1::ScrubFinding::default(); findings],
            ..v1::ScrubReport::default()
        };
        let wire = v1::Report {
            node: Some((&NodeId::new("db-1", "00ff")).into()),
            scrub: Some(scrub),
            ..v1::Report::default()
        };
        report(wire, "pod", Micros(0)).expect("a valid report")
    };
    let clean = converted(1, 0);
    let damaged = converted(1, 1);
    assert!(!converted(2, 0).differs_significantly(&clean));
    assert!(damaged.differs_significantly(&clean) && damaged.is_damaged());
    let [clean, damaged] = [clean, damaged].map(|report| report.storage.scrub.expect("reported"));
    assert!(clean.is_clean_for("first") && !clean.is_clean_for("second"));
    assert!(!damaged.is_clean_for("first"));
}

#[test]
fn values_that_no_view_can_hold_are_refused() {
    let node = |serial: u32| v1::NodeId::from(&NodeId::new(format!("db-{serial}"), "v"));
    let with_view = |epoch, complete| {
        let view = v1::View {
            cluster_id: "c".into(),
            epoch,
            primary: Some(node(0)),
            complete: (0..complete).map(node).collect(),
            ..v1::View::default()
        };
        let given = v1::Report {
            node: Some(node(0)),
            view: Some(view),
            ..v1::Report::default()
        };
        report(given, "uid", Micros(0))
    };
    assert!(with_view((1 << 62) - 1, 2).is_ok());
    assert!(matches!(
        with_view(1 << 63, 2),
        Err(ReportError::TooLarge(_))
    ));
    assert!(matches!(with_view(1, 11), Err(ReportError::View(_))));
}
