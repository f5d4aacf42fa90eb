use super::*;

#[test]
fn ages_match_kubectl() {
    let after = |seconds: i64| {
        let now = Timestamp::from_second(seconds).expect("a time");
        age(Timestamp::UNIX_EPOCH, now)
    };
    assert_eq!(after(0), "0s");
    assert_eq!(after(119), "119s");
    assert_eq!(after(310), "5m10s");
    assert_eq!(after(3_600), "60m");
    assert_eq!(after(12_600), "3h30m");
    assert_eq!(after(86_400), "24h");
    assert_eq!(after(180_000), "2d2h");
    assert_eq!(after(864_000), "10d");
}

#[test]
fn a_future_timestamp_has_age_zero() {
    let ahead = Timestamp::from_second(5).expect("a time");
    assert_eq!(age(ahead, Timestamp::UNIX_EPOCH), "0s");
}
