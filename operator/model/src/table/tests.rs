use super::*;

#[test]
fn keys_and_parents_survive_growth() {
    let mut table = Table::default();
    let keys: Vec<u64> = (1..200_000_u64)
        .map(|n| n.wrapping_mul(0x9E37_79B9_7F4A_7C15))
        .collect();
    for chunk in keys.chunks(10_000) {
        table.reserve(chunk.len());
        for key in chunk {
            assert_eq!(table.insert(*key, key ^ 1), Inserted::New);
        }
    }
    for key in &keys {
        assert_eq!(table.insert(*key, 0), Inserted::Known);
        assert_eq!(table.parent(*key), Some(key ^ 1));
    }
    assert_eq!(table.len(), keys.len());
    assert_eq!(table.parent(12_345), None);
}
