//! The inputs that the last release's charts took must still give their objects and values.

use serde::Deserialize as _;
use serde_json::Value;

use super::{helm, printed};

/// Whether `object` is the one that a line of `released.txt` names, and has that line's value.
fn matches(object: &Value, line: &str) -> bool {
    let words: Vec<_> = line.splitn(5, ' ').collect();
    let identity = [
        &object["apiVersion"],
        &object["kind"],
        &object["metadata"]["name"],
    ];
    identity
        .iter()
        .zip(&words)
        .all(|(field, word)| *field == word)
        && words
            .get(3)
            .is_none_or(|path| object.pointer(path) == Some(&words[4].parse().expect("JSON")))
}

#[test]
#[ignore = "needs Helm"]
fn offline_renderings_keep_what_the_last_release_gave() {
    for section in include_str!("released.txt").split("\n$ ").skip(1) {
        let (input, lines) = section.split_once('\n').unwrap();
        let command = format!("template db ../{input} --namespace=shop");
        let output = helm(&command.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{}", printed(&output));
        let documents = serde_yaml::Deserializer::from_slice(&output.stdout);
        let objects: Vec<_> = documents
            .map(|document| Value::deserialize(document).unwrap())
            .collect();
        for line in lines.lines() {
            let is_rendered = objects.iter().any(|object| matches(object, line));
            assert!(is_rendered, "{input}: {line}");
        }
    }
}
