use super::*;

#[test]
fn each_subject_is_logged_once_per_window_up_to_a_total() {
    let limit = LogLimit::new(3);
    let start = Instant::now();
    let admitted = [1, 1, 2, 3, 4].map(|subject| limit.admits_at(subject, start));
    assert_eq!(admitted, [true, false, true, true, false]);
    assert!(limit.admits_at(1, start + LOG_WINDOW));
}
