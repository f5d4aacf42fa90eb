use super::*;

#[test]
fn numbers_are_recognized_despite_punctuation_but_names_are_not() {
    for number in ["1689", "133.9);", "1544"] {
        assert!(is_number(number), "{number}");
    }
    for word in ["db-1", "ms", "(phi", "epoch"] {
        assert!(!is_number(word), "{word}");
    }
}

#[test]
fn messages_that_differ_only_in_numbers_are_equal() {
    assert_eq!(
        strip_numbers("silent for 1001 ms (phi 18.2)"),
        strip_numbers("silent for 84957 ms (phi 30.1)")
    );
    assert_ne!(strip_numbers("db-1 is lost"), strip_numbers("db-2 is lost"));
}
