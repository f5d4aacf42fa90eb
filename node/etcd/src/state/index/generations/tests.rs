use super::*;

fn rev(main: i64) -> Rev {
    Rev { main, sub: 0 }
}

#[test]
fn compaction_releases_memory() {
    const REVISIONS: i64 = 1_000;
    let mut often_put = Generations::default();
    let mut often_deleted = Generations::default();
    for main in 0..REVISIONS {
        often_put.put(rev(main));
        if main % 2 == 0 {
            often_deleted.put(rev(main));
        } else {
            often_deleted.restore(rev(main), 0, 0);
        }
    }
    for generations in [&mut often_put, &mut often_deleted] {
        assert!(generations.compact(REVISIONS - 2, usize::MAX, &mut Vec::new()));
        let revs: usize = generations
            .0
            .iter()
            .map(|generation| generation.revs.capacity())
            .sum();
        assert!(
            revs <= 8 && generations.0.capacity() <= 8,
            "{revs} revisions"
        );
        assert_eq!(
            generations.at(REVISIONS - 2).unwrap().modified,
            rev(REVISIONS - 2)
        );
    }
}
