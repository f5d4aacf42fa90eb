use super::{Report, parse};

#[test]
fn parses_the_load_generator_output() {
    let text = "\nSummary:\n  Total:\t3.0 secs.\n  Requests/sec:\t998.1234\n\n\
                Latency distribution:\n  50% in 0.0009 secs.\n  99% in 0.0045 secs.\n";
    let report = parse(text).unwrap();
    assert_eq!(
        report,
        Report {
            per_second: 998.1234,
            p50_ms: 0.9,
            p99_ms: 4.5
        }
    );
    assert_eq!(parse("panic: no"), None);
}
