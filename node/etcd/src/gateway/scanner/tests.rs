use proptest::prelude::*;
use serde::de::IgnoredAny;

use super::*;

/// The length of the first value in `text`, which is fed in pieces of `piece` bytes.
fn scan(text: &[u8], piece: usize) -> Result<usize, String> {
    let mut scanner = Scanner::default();
    for (index, bytes) in text.chunks(piece).enumerate() {
        if let Some(end) = scanner.feed(bytes)? {
            return Ok(index * piece + end);
        }
    }
    scanner.finish()?;
    Ok(text.len())
}

#[test]
fn value_ends_at_the_same_byte_however_it_is_split() {
    let first = r#"{"a}":["\"]\\",-1.5e+3,{},[],null,"\u00e9"], "b" : true}"#;
    let text = format!(r#"{first}{{"next":1}}"#);
    for piece in 1..=text.len() {
        assert_eq!(scan(text.as_bytes(), piece), Ok(first.len()), "{piece}");
    }
}

#[test]
fn nesting_is_limited() {
    let nested = |depth| ["[".repeat(depth), "]".repeat(depth)].concat();
    assert!(scan(nested(GATEWAY_JSON_DEPTH_MAX).as_bytes(), 64).is_ok());
    assert_eq!(
        scan(nested(GATEWAY_JSON_DEPTH_MAX + 1).as_bytes(), 64).unwrap_err(),
        "invalid character '[' exceeded max depth"
    );
}

proptest! {
    #[test]
    fn accepts_what_serde_json_accepts(
        inner in r#"(\[|\]|\{|\}|,|:|"a"|"k":|"\\n"|\\|"|-|0|12|\.|e|true|nul|l| ){0,7}"#,
        piece in 1..5_usize,
    ) {
        let text = format!("[{inner}]");
        let is_valid = serde_json::from_str::<IgnoredAny>(&text).is_ok();
        prop_assert_eq!(scan(text.as_bytes(), piece) == Ok(text.len()), is_valid, "{}", text);
    }
}
