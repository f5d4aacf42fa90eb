use super::fit;

#[test]
fn output_is_cropped_to_the_terminal() {
    assert_eq!(fit("abcdef\nb\nc\nd\n", 4, 3), "abcd\nb");
    assert_eq!(fit("größe\n", 3, 9), "grö");
}
