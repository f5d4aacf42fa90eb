use super::*;

#[test]
fn only_printable_text_is_kept() {
    for (name, text) in [
        ("/a b/größe/日本\"'".as_bytes(), "/a b/größe/日本\"'"),
        (b"\x1b[2J\n\0\x7f", r"\x1b[2J\x0a\x00\x7f"),
        (b"\xff\xc3(\\x00", r"\xff\xc3(\\x00"),
        ("\u{9b}\u{202e}".as_bytes(), r"\xc2\x9b\xe2\x80\xae"),
    ] {
        assert_eq!(escape(name), text);
        assert_eq!(unescape(text).unwrap(), name);
    }
}

#[test]
fn a_long_name_is_truncated() {
    let name = vec![b'k'; 1 << 20];
    let kept = "k".repeat(NAME_BYTES_MAX);
    assert_eq!(escape(&name[..NAME_BYTES_MAX]), kept);
    assert_eq!(escape(&name), kept + "…");
    assert_eq!(escape(shorten(&name)), escape(&name));
}

#[test]
fn an_incomplete_escape_is_rejected() {
    for text in [r"\", r"\n", r"\x", r"\x1", r"\x+1", r"\xé"] {
        assert!(unescape(text).is_err(), "{text}");
    }
}
