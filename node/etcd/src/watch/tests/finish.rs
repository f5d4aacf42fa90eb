//! The last responses before an orderly close.

use super::harness::Harness;

/// A watcher of `quiet` and one of `busy`, which have received all up to revision 4.
fn two_watchers() -> Harness {
    let mut harness = Harness::new();
    harness.create("quiet", "", 0);
    harness.create("busy", "", 0);
    for keys in ["other", "other", "busy"] {
        harness.apply(keys);
    }
    harness.drain();
    harness
}

fn finish(mut harness: Harness, compacted: i64) -> Vec<String> {
    harness.core.finish(harness.stream, compacted);
    harness.apply("quiet busy");
    let responses = harness.drain();
    harness.core.close(harness.stream);
    assert_eq!(harness.core.counts().watchers, 0);
    responses
}

#[test]
fn only_a_watcher_that_could_not_resume_gets_its_progress() {
    assert!(finish(two_watchers(), 1).is_empty());
    assert_eq!(finish(two_watchers(), 2), ["0 progress @4"]);
    let mut notified = two_watchers();
    notified.core.progress(notified.stream);
    notified.drain();
    assert!(finish(notified, 4).is_empty());
}

#[test]
fn queued_events_precede_the_progress_or_make_it_needless() {
    let mut harness = two_watchers();
    for keys in ["quiet", "other", "busy"] {
        harness.apply(keys);
    }
    assert_eq!(
        finish(harness, 7),
        ["0 quiet:5 @5", "1 busy:7 @7", "0 progress @7"]
    );
}

#[test]
fn the_progress_never_skips_an_event_that_was_not_sent() {
    let mut harness = two_watchers();
    harness.apply("quiet");
    harness.core.rewind(harness.stream);
    assert_eq!(finish(harness, 4), ["0 progress @4"]);

    let mut harness = two_watchers();
    for keys in ["quiet", "other", "other"] {
        harness.apply(keys);
    }
    harness.core.finish(harness.stream, 7);
    harness.core.rewind(harness.stream);
    assert!(harness.drain().is_empty());
}
