use super::*;

fn parse(headers: &str, body: &str) -> Option<Readiness> {
    Readiness::parse(format!("HTTP/1.1 200 OK\r\n{headers}\r\n{body}").as_bytes())
}

#[test]
fn every_role_of_version_0_1_0_is_understood() {
    for (text, primary) in [
        ("primary", true),
        (
            "primary that may not serve yet: no synchronous standby is recorded, or its lease has \
             not begun",
            true,
        ),
        (
            "primary that has stepped down: the next view is awaited",
            false,
        ),
        ("follower", false),
        ("follower without a connection to its primary", false),
        ("no role yet: waiting for the operator's view", false),
    ] {
        let expected = Report {
            epoch: 17,
            primary,
            reply: true,
            ..Report::default()
        };
        let parsed = parse("", &format!("{text}, epoch 17\n"));
        assert_eq!(parsed, Some(Readiness::Polled(expected)), "{text}");
    }
}

#[test]
fn the_header_selects_the_stream() {
    let parsed = parse("Standby-Role-Stream: 1\r\n", "primary, epoch 17\n");
    assert_eq!(parsed, Some(Readiness::Streams));
}

#[test]
fn other_servers_and_truncated_responses_are_not_nodes() {
    for body in ["", "ok\n", "primary, epoch 1", "primary, epoch -1\n"] {
        assert_eq!(parse("", body), None, "{body}");
    }
    assert_eq!(Readiness::parse(b"\xff\r\n\r\n"), None);
}

#[test]
fn a_report_may_gain_fields() {
    let line =
        r#"{"cluster":"c","run":"r","epoch":3,"primary":true,"nodes":["::1"],"reply":false,"x":1}"#;
    let report: Report = serde_json::from_str(line).unwrap();
    assert_eq!((report.epoch, report.primary), (3, true));
    assert_eq!(report.nodes, [std::net::Ipv6Addr::LOCALHOST]);
}

#[test]
fn a_report_of_version_0_3_0_offers_no_reads() {
    let line = r#"{"cluster":"c","run":"r","epoch":3,"primary":false,"nodes":[],"reply":true}"#;
    let report: Report = serde_json::from_str(line).unwrap();
    assert_eq!((report.read_port, report.follows), (None, false));
}
