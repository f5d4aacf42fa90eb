use crate::Surface;
use crate::source::{File, Source};

fn breaks(released: &str, current: &str) -> bool {
    let surface = |code| {
        let module = Vec::new();
        let items = syn::parse_file(code).unwrap().items;
        let files = vec![File { module, items }];
        Surface::from_iter(super::items(&Source { files }))
    };
    !surface(current).breaks(&surface(released)).is_empty()
}

#[test]
fn only_a_type_that_was_released_as_non_exhaustive_may_grow() {
    let open = |code| format!("#[non_exhaustive] {code}");
    for (small, large) in [
        (
            "pub struct S { pub a: u8 }",
            "pub struct S { pub a: u8, pub b: u8 }",
        ),
        (
            "pub struct S { pub a: u8 }",
            "pub struct S { pub a: u8, b: u8 }",
        ),
        ("pub enum E { A }", "pub enum E { A, B }"),
    ] {
        assert!(breaks(small, large));
        assert!(breaks(small, &open(small)));
        assert!(!breaks(&open(small), &open(large)));
    }
}
