use standby_control::archive::STORE_UNREACHABLE;

use super::*;

#[test]
fn an_unreachable_source_is_an_error_only_once_it_lasts() {
    let (source, store) = (Some(SOURCE_UNREACHABLE), Some(STORE_UNREACHABLE));
    let (mut log, start) = (FailureLog::default(), Instant::now());
    for (seconds, reason, line) in [
        (0, None, None),
        (1, source, Some(Line::Waiting)),
        (30, source, None),
        (31, None, Some(Line::Working)),
        (99, None, None),
        (100, source, Some(Line::Waiting)),
        (130, source, Some(Line::Failing)),
        (199, source, None),
        (200, store, Some(Line::Failing)),
        (299, store, None),
    ] {
        let now = start + Duration::from_secs(seconds);
        assert_eq!(log.record(reason, now), line, "after {seconds} s");
    }
}
