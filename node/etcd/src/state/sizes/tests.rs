use super::*;

#[test]
fn scattered_removals_keep_the_total_exact_and_the_chunks_full() {
    const COUNT: u32 = 5_000;
    let rev = |number: u32| Rev {
        main: i64::from(number / 3 * 7),
        sub: number % 3,
    };
    let size = |number: u32| number as usize * 31 % 70_000;
    let mut sizes = Sizes::default();
    let mut expected = 0;
    for number in 0..COUNT {
        sizes.push(rev(number), size(number));
        expected += size(number) as u64 + QUOTA_RECORD_BYTES;
    }
    for step in 1..=COUNT {
        let number = step * 1_237 % COUNT;
        // The second removal finds nothing.
        (0..2).for_each(|_| sizes.remove(rev(number)));
        expected -= size(number) as u64 + QUOTA_RECORD_BYTES;
        assert_eq!(sizes.bytes(), expected);
        assert!(sizes.chunks.len() <= (COUNT - step) as usize / (SIZES_PER_CHUNK / 4) + 1);
    }
    assert!(sizes.chunks.is_empty() && sizes.newest.is_empty());
}
