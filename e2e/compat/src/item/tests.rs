use super::Surface;

fn breaks(released: &str, current: &str) -> Vec<String> {
    Surface::parse(current).breaks(&Surface::parse(released))
}

#[test]
fn additions_are_compatible() {
    assert!(breaks("a | x\n# comment", "a | x | y\nb").is_empty());
}

#[test]
fn a_removed_item_is_reported() {
    assert_eq!(breaks("a | x\nb", "a | x"), ["b: removed"]);
}

#[test]
fn a_changed_property_is_reported() {
    assert_eq!(breaks("a | int", "a | text"), [r#"a: lost ["int"]"#]);
}

#[test]
fn properties_must_stay_together_on_one_item() {
    assert_eq!(breaks("a | x | y", "a | x\na | y").len(), 1);
}
