use super::*;

#[test]
fn more_groups_than_fit_leave_the_total_and_the_largest_keys_exact() {
    let mut tally = Tally::new(2);
    let count = 3 * USAGE_GROUPS_MAX as u64;
    for number in 0..count {
        let size = Size {
            keys: 1,
            live_bytes: number * 7_919 % count,
            ..Size::default()
        };
        let key = size.live_bytes.to_string();
        tally.add(key.as_bytes(), key.as_bytes(), size);
    }
    let usage = tally.finish();
    assert_eq!(usage.total.keys, count);
    assert_eq!(usage.total.live_bytes, count * (count - 1) / 2);
    let mut sum = usage.rest;
    usage.groups.iter().for_each(|group| sum.add(&group.size));
    assert_eq!(sum, usage.total);
    let largest: Vec<_> = usage.largest.iter().map(|large| &*large.name).collect();
    assert_eq!(largest, ["29999", "29998"]);
    assert_eq!(usage.groups[0].name, "29999");
    assert!(matches!(&usage.warnings[..], [only] if only.contains("10000 groups")));
}
