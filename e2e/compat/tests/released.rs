//! What the last release offered changes only on purpose.

use std::path::Path;

use standby_compat::{Surface, strings, surface};

#[test]
fn the_released_surface_is_intact() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut current = surface(&root).expect("the checkout is readable");
    current.extend(strings(&root).expect("the checkout is readable"));
    let released = Surface::parse(include_str!("../released.txt"));
    assert_ne!(released, Surface::default(), "released.txt lists nothing");

    let breaks = current.breaks(&released);
    assert!(
        breaks.is_empty(),
        "these released items were removed or changed; restore them, or edit released.txt and give \
         the upgrade step in the changelog:\n{}",
        breaks.join("\n")
    );
}
