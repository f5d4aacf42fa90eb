use rand::SeedableRng as _;

use super::*;

/// All results of `observe` after a power loss that follows `prepare`. Both get one durable file.
fn outcomes<T: Ord>(prepare: fn(&mut Tree, Id), observe: fn(&mut Tree, Id) -> T) -> Vec<T> {
    let outcome = |seed| {
        let mut tree = Tree::default();
        let file = tree.create(ROOT, "a", false);
        tree.sync_all();
        prepare(&mut tree, file);
        tree.lose_power(&mut StdRng::seed_from_u64(seed));
        observe(&mut tree, file)
    };
    Vec::from_iter((0..300).map(outcome).collect::<BTreeSet<_>>())
}

#[test]
fn synced_blocks_survive_and_the_others_in_any_combination() {
    let found = outcomes(
        |tree, file| {
            tree.inode(file).write(0, &[1; 3 * BLOCK_BYTES]);
            tree.inode(file).sync();
            tree.inode(file).write(BLOCK_BYTES, &[2; 2 * BLOCK_BYTES]);
        },
        |tree, file| [0, 1, 2].map(|at| tree.inode(file).visible.read(at * BLOCK_BYTES, 1)[0]),
    );
    assert_eq!(found, [[1, 1, 1], [1, 1, 2], [1, 2, 1], [1, 2, 2]]);
}

#[test]
fn unsynced_names_are_lost_in_any_order_and_a_rename_is_atomic() {
    let found = outcomes(
        |tree, file| {
            tree.set_names(ROOT, vec![("a".into(), None), ("b".into(), Some(file))]);
            let other = tree.create(ROOT, "c", false);
            tree.inode(other).sync();
        },
        |tree, _| {
            tree.inode(ROOT)
                .visible
                .entries
                .keys()
                .cloned()
                .collect::<String>()
        },
    );
    assert_eq!(found, ["a", "ac", "b", "bc"]);
}
