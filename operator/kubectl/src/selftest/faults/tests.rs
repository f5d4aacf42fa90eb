use super::*;

#[test]
fn slow_writes_get_a_warning_with_a_remedy() {
    let finding = |millis| serde_json::to_value(latency_finding(ms(millis))).unwrap();
    assert_eq!(finding(12)["outcome"], "passed");
    assert_eq!(finding(263)["outcome"], "warning");
    assert_eq!(finding(263)["remedy"], CHECK_LATENCY);
}
