use super::rows;
use crate::rounds::tests::example;

#[test]
fn rounds_are_drawn_relative_to_the_baseline() {
    let json = serde_json::json!({"deployed": {"kubernetes": example()}});
    let drawn = rows(json.to_string().as_bytes()).unwrap();
    let samples: Vec<_> = drawn.iter().map(|row| row.samples.clone()).collect();
    assert_eq!(samples, [vec![], vec![300.0], vec![100.0]]);
    assert_eq!(drawn[1].note, "300 per s, 2000 µs of CPU");
    assert!(rows(b"{}").is_err());
}
