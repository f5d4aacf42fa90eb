//! Nothing in a release's public surface may disappear or change type.

use std::path::Path;

use standby_compat::{Surface, shared_texts, strings, surface};

#[test]
fn the_released_surface_is_intact() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut current = surface(&root).expect("the checkout is readable");
    current.extend(strings(&root).expect("the checkout is readable"));
    current.extend(shared_texts(&root).expect("the checkout is readable"));
    let released = Surface::parse(include_str!("../../released.txt"));
    assert_ne!(released, Surface::default(), "released.txt lists nothing");

    let breaks = current.breaks(&released);
    assert!(
        breaks.is_empty(),
        "these released items were removed or changed; restore them, and add new ones next to them:\n{}",
        breaks.join("\n")
    );
}

#[test]
fn every_shared_text_is_pinned() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let texts = Surface::from_iter(shared_texts(&root).expect("the checkout is readable"));
    let pinned = Surface::parse(include_str!("../../released.txt"));

    let missing = pinned.breaks(&texts);
    assert!(
        missing.is_empty(),
        "add these texts to released.txt:\n{}",
        missing.join("\n")
    );
}
