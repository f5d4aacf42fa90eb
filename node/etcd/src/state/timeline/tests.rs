use super::*;

const START_MS: u64 = 1_800_000_000_000;

/// The timeline of a store at revision 1 that gets one write after each of these clock entries.
fn written_at(offsets_ms: impl IntoIterator<Item = u64>) -> Timeline {
    let mut timeline = Timeline::default();
    let mut revision = 1;
    for offset_ms in offsets_ms {
        timeline.mark(revision, Some(START_MS + offset_ms));
        revision += 1;
    }
    timeline.mark(revision, None);
    timeline
}

fn found(revision: i64, doubt_ms: u64) -> Dated {
    Dated::Found { revision, doubt_ms }
}

#[test]
fn a_time_between_writes_is_exact_and_one_beside_a_write_errs_to_the_earlier_state() {
    let timeline = written_at([0, 1_000, 60_000]);
    assert_eq!(timeline.find(START_MS - 1), Dated::Unknown);
    for (offset_ms, expected) in [
        (100, found(2, 0)),
        (1_000, found(2, 0)),
        (1_099, found(2, 99)),
        (1_100, found(3, 0)),
        (90_000, found(4, 0)),
    ] {
        assert_eq!(timeline.find(START_MS + offset_ms), expected, "{offset_ms}");
    }
}

#[test]
fn revisions_that_a_resync_brought_have_no_time() {
    let mut timeline = written_at([0, 1_000]);
    timeline.resume_at(50);
    timeline.close(50, Some(START_MS + 9_000));
    assert_eq!(timeline.find(START_MS + 500), found(2, 0));
    assert_eq!(timeline.find(START_MS + 8_000), Dated::Unknown);
    assert_eq!(timeline.find(START_MS + 9_000), found(50, 0));
    // The log continues with an entry from before the resync ended.
    timeline.mark(50, Some(START_MS + 7_000));
    timeline.mark(51, None);
    assert_eq!(timeline.find(START_MS + 8_000), found(51, 0));
}

#[test]
fn a_start_dates_the_entries_that_it_replays_again() {
    let whole = written_at([0, 1_000, 2_000]);
    let mut timeline = Timeline::decode(&whole.encode()).unwrap();
    timeline.resume_at(2);
    timeline.mark(2, Some(START_MS + 1_000));
    timeline.mark(3, Some(START_MS + 2_000));
    timeline.mark(4, None);
    assert_eq!(timeline, whole);
}

#[test]
fn a_clock_that_went_back_a_little_widens_the_doubt_and_a_lot_is_ambiguous() {
    let skewed = written_at([0, 10_000, 9_000, 20_000]);
    assert_eq!(skewed.find(START_MS + 9_500), found(2, 500));
    let jumped = written_at([0, 86_400_000, 9_000, 20_000]);
    let candidates = [2, 4];
    assert_eq!(
        jumped.find(START_MS + 9_500),
        Dated::Ambiguous { candidates }
    );
}

#[test]
fn a_busy_day_is_bounded_and_never_yields_a_later_write() {
    const WRITES: u64 = 864_000;
    let timeline = written_at((0..WRITES).map(|write| write * 100));
    assert!(timeline.spans.len() <= TIMELINE_SPANS_MAX);
    for written in (1..WRITES).step_by(997) {
        let Dated::Found { revision, doubt_ms } = timeline.find(START_MS + written * 100) else {
            panic!("no revision after {written} writes");
        };
        // The doubt covers every write that is missing.
        assert_eq!(revision.unsigned_abs() - 1 + doubt_ms / 100, written);
        let age_ms = (WRITES - written) * 100;
        assert!(doubt_ms <= age_ms / 100, "{doubt_ms} ms after {age_ms} ms");
    }
}

#[test]
fn a_compaction_keeps_the_times_of_the_remaining_history() {
    let mut timeline = written_at([0, 1_000, 2_000, 3_000]);
    timeline.compact(4);
    assert_eq!(timeline.find(START_MS + 500), Dated::Unknown);
    assert_eq!(timeline.find(START_MS + 2_500), found(4, 0));
}

#[test]
fn version_1_is_read_and_any_damage_is_noticed() {
    let mut bytes = b"standby-times 1\n".to_vec();
    bytes.extend([7_u64, 100, 200].map(u64::to_le_bytes).concat());
    bytes.extend(crc32c(&bytes).to_le_bytes());
    assert_eq!(Timeline::decode(&bytes).unwrap().find(200), found(7, 0));
    for at in 0..bytes.len() {
        assert_eq!(Timeline::decode(&bytes[..at]), None);
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert_eq!(Timeline::decode(&changed), None);
    }
}
