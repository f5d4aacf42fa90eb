use super::Report;

fn report(lines: &[&str]) -> Report {
    let mut report = Report::default();
    for line in lines {
        report.add(line);
    }
    report
}

#[test]
fn a_failed_put_counts_from_its_end_and_is_no_progress() {
    let report = report(&[
        r#"{"put":{"writer":0,"member":18446744073709551615,"key":"a","begun_us":1,"ended_us":2,"revision":2}}"#,
        r#"{"put":{"writer":0,"member":0,"key":"b","begun_us":3,"ended_us":9,"doubt":"EOF"}}"#,
        r#"{"watchEnded":"EOF"}"#,
        r#"{"stopped":null}"#,
    ]);
    assert_eq!(report.invalid, None);
    assert_eq!(report.failures(5), ["EOF"]);
    assert!(report.failures(9).is_empty());
    assert_eq!((report.writers_since(0), report.writers_since(2)), (1, 0));
    assert_eq!(report.member, u64::MAX);
    assert_eq!(report.history.acknowledged(), 1);
    assert_eq!(report.history.watch_reopened, 1);
    assert!(report.stopped);
}

#[test]
fn a_line_that_cannot_be_parsed_is_kept() {
    let invalid = report(&[r#"{"put":{}}"#]).invalid.unwrap();
    assert!(invalid.starts_with(r#"{"put":{}}"#), "{invalid}");
}
