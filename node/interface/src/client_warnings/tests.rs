use super::*;

#[test]
fn each_host_and_cause_is_logged_once_per_window_up_to_a_total() {
    let mut window = Window::default();
    let start = Instant::now();
    let mut admit = |host: u8, cause, now| window.admit(Some([10, 0, 0, host].into()), cause, now);
    let first = [(1, "a"), (1, "a"), (1, "b"), (2, "a")];
    let admitted = first.map(|(host, cause)| admit(host, cause, start));
    assert_eq!(admitted, [true, false, true, true]);
    let others = (3..=u8::MAX).filter(|host| admit(*host, "a", start));
    assert_eq!(others.count(), CLIENT_WARNINGS_MAX - 3);
    assert!(admit(1, "a", start + CLIENT_WARNINGS_WINDOW));
}
