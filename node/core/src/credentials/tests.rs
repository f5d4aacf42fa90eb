use super::*;

/// Every state of a record in which two users are declared, rotated and removed five times.
fn histories() -> impl Iterator<Item = Vec<Credentials>> {
    (0..4_u64.pow(5)).map(|choices| {
        let mut record = Credentials::default();
        record.valid.insert("a".into(), Credential::default());
        let mut states = vec![record.clone()];
        for step in 0..5 {
            let choice = choices >> (2 * step);
            let user = if choice & 1 == 0 { "a" } else { "b" };
            if choice & 2 == 0 {
                record.issue(user, step);
            } else {
                record.valid.remove(user);
            }
            states.push(record.clone());
        }
        states
    })
}

#[test]
fn the_later_copy_wins_on_either_side() {
    for states in histories() {
        let last = states.last().unwrap();
        for earlier in &states {
            assert_eq!(&earlier.merged(last), last);
            assert_eq!(&last.merged(earlier), last);
        }
    }
}

#[test]
fn a_serial_that_two_copies_have_both_used_is_withdrawn() {
    let [mut one, mut other] = [Credentials::default(), Credentials::default()];
    one.issue("a", 1);
    other.issue("a", 2);
    assert_eq!(one.merged(&other).valid, BTreeMap::new());
}

#[test]
fn another_authors_copy_neither_adds_nor_withdraws() {
    let mut own = Credentials::default();
    own.issue("a", 1);
    let mut foreign = Credentials {
        author: "another site".into(),
        issued: 7,
        ..Credentials::default()
    };
    foreign.issue("a", 2);
    assert_eq!(own.merged(&foreign), own);
    assert!(own.admits_with(&foreign, "a", own.valid["a"]));
    assert!(!own.admits_with(&foreign, "a", foreign.valid["a"]));
}
