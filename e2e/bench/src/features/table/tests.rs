use super::*;

#[test]
fn rows_are_ordered_by_how_far_they_miss_the_rival_or_the_growth_limit() {
    let mut table = Table::default();
    let seconds: [(&str, &[[u64; 2]]); 5] = [
        ("wins", &[[1, 10], [4, 40]]),
        ("loses", &[[2, 20], [2, 10]]),
        ("wins but grows", &[[1, 60], [8, 80]]),
        ("grows without a rival", &[[1, 20]]),
        ("fails", &[[1, 1]]),
    ];
    for (name, sides) in seconds {
        for (side, times) in Side::BOTH.into_iter().zip(sides) {
            for (scale, seconds) in Size::BOTH.into_iter().zip(times) {
                table.record(name, "", side, scale, Ok(Duration::from_secs(*seconds)));
            }
        }
    }
    table.record("fails", "", Side::Rival, Size::Small, Err("refused".into()));

    let rows = table.worst_first();
    let rows = (rows.iter()).map(|row| (&*row.name, row.ratio, row.growth, row.rival_growth));
    let expected = [
        ("fails", None, Some(1.0), None),
        ("wins but grows", Some(80.0 / 60.0), Some(60.0), Some(10.0)),
        ("loses", Some(0.5), Some(10.0), Some(5.0)),
        ("grows without a rival", None, Some(20.0), None),
        ("wins", Some(4.0), Some(10.0), Some(10.0)),
    ];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
}
