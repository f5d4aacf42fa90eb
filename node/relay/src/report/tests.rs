use super::*;

#[test]
fn a_released_report_is_read_and_may_gain_fields() {
    let line = r#"{"cluster":"c","run":"r","epoch":3,"primary":true,"nodes":["::1"],"client_port":2379,
        "forwarding_port":2384,"candidate":true,"synchronous":false,"read_port":null,"follows":false,
        "member":null,"crowded":false,"has_fallback":false,"reply":false,"x":1}"#;
    let report: Report = serde_json::from_str(line).unwrap();
    assert_eq!((report.epoch, report.primary), (3, true));
    assert_eq!(report.nodes, [std::net::Ipv6Addr::LOCALHOST]);
}
