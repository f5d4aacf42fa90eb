use super::{Report, parse, parse_failures};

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

#[test]
fn a_mix_has_the_sum_of_the_rates_and_the_percentiles_of_the_more_frequent_kind() {
    let text = "Total Read Ops: 9\nRequests/sec:\t90\n50% in 0.5 secs.\n99% in 1 secs.\n\
                Total Write Ops: 1\nRequests/sec:\t10\n50% in 2 secs.\n99% in 3 secs.\n";
    let expected = Report {
        per_second: 100.0,
        p50_ms: 500.0,
        p99_ms: 1000.0,
    };
    assert_eq!(parse(text), Some(expected));
}

#[test]
fn the_failures_of_reads_and_of_writes_are_found() {
    let text = "  99% in 0.1 secs.\n\nError distribution:\n  [2]\tetcdserver: leader changed\n\n\
                Total Write Ops: 18\n\nError distribution:\n  [1]\tetcdserver: request timed out\n";
    assert_eq!(
        parse_failures(text),
        [
            "[2]\tetcdserver: leader changed",
            "[1]\tetcdserver: request timed out"
        ]
    );
    assert!(parse_failures("  99% in 0.1 secs.\n").is_empty());
}
