use super::*;

fn problems(minutes: u32, memory_at: impl Fn(f64) -> f64) -> Vec<String> {
    let mut usage = Usage::default();
    for minute in (0..=minutes * 6).map(|sample| f64::from(sample) / 6.0) {
        let key = ("etcd node".to_owned(), Resource::Memory);
        usage.record(minute, Values::from([(key, memory_at(minute))]));
    }
    usage.problems().collect()
}

fn sawtooth(minute: f64) -> f64 {
    40.0 + 2.0 * (minute % 5.0)
}

#[test]
fn a_sawtooth_after_a_warm_up_is_flat() {
    let warming_up = |minute: f64| sawtooth(minute) * (minute / 60.0).min(1.0);
    assert_eq!(problems(120, warming_up), [""; 0]);
}

#[test]
fn a_leak_below_a_sawtooth_is_found() {
    let found = problems(120, |minute| sawtooth(minute) + minute / 8.0);
    assert!(
        matches!(&found[..], [one] if one.starts_with("still growing: etcd node")),
        "{found:?}"
    );
}

#[test]
fn one_long_tooth_is_flat_unless_there_is_a_leak_below_it() {
    let tooth = |minute: f64| 40.0 + 0.4 * (minute % 40.1);
    assert_eq!(problems(120, tooth), [""; 0]);
    assert_eq!(
        problems(120, |minute| tooth(minute) + minute / 8.0).len(),
        1
    );
}

#[test]
fn a_short_run_is_not_judged() {
    assert_eq!(problems(10, |minute| minute), [""; 0]);
}
