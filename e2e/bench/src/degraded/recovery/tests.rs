use super::*;

fn recovered_ms(after: &[&[u32]]) -> Option<usize> {
    Recovery::of("case", [&[100; 10], &*after.concat()].concat()).recovered_ms
}

#[test]
fn only_a_lasting_recovery_counts() {
    assert_eq!(recovered_ms(&[&[90; 20]]), Some(0));
    assert_eq!(recovered_ms(&[&[10; 6], &[100; 10]]), Some(6_000));
    assert_eq!(
        recovered_ms(&[&[100; 6], &[10; 3], &[100; 10]]),
        Some(9_000)
    );
    assert_eq!(recovered_ms(&[&[10; 20], &[100; 2]]), None);
    assert_eq!(recovered_ms(&[&[79; 20]]), None);
}

#[test]
fn a_late_dip_adds_only_its_own_length_to_the_slow_seconds() {
    let rates = [&[100; 10][..], &[10; 6], &[70; 20], &[10; 2]].concat();
    assert_eq!(Recovery::of("case", rates).slow_seconds, 8);
}
