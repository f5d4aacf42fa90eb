use super::*;

#[test]
fn only_trailing_zeros_are_unused() {
    for len in [0, 1, 63, 64, 65, 200] {
        assert_eq!(used_len(&vec![0; len]), 0);
        for last in 0..len {
            let mut bytes = vec![0; len];
            bytes[last] = 1;
            assert_eq!(used_len(&bytes), last + 1);
        }
    }
}
