use super::*;

impl Figures for u64 {
    fn add(&mut self, other: &Self) {
        *self += other;
    }

    fn weight(&self) -> u64 {
        *self
    }
}

#[test]
fn a_group_is_the_prefix_and_its_next_segments() {
    for (prefix, depth, key, group) in [
        ("", 2, "/registry/pods/shop/web", Some("/registry/pods/")),
        ("", 1, "/registry/pods/shop/web", Some("/registry/")),
        ("", 2, "/registry/health", Some("/registry/")),
        ("", 2, "a/b/", Some("a/b/")),
        ("", 2, "flat", Some("flat")),
        ("", 2, "/", Some("/")),
        ("/a/", 1, "/a/b/c/d", Some("/a/b/")),
        ("/a", 1, "/a/b/c/d", Some("/a/b/")),
        ("/a/", 2, "/a/b", Some("/a/b")),
        ("/a/", 2, "/a/", Some("/a/")),
        ("/a/", 2, "/b/c", None),
    ] {
        let prefix = prefix.into();
        let found = Grouping { prefix, depth }.group(key.as_bytes());
        assert_eq!(found, group.map(str::as_bytes), "{key} at depth {depth}");
    }
}

#[test]
fn a_full_table_keeps_the_total_and_a_heavy_group_that_comes_late() {
    let mut groups = Groups::new(100);
    for number in 0..20_000_u32 {
        groups.add(&number.to_be_bytes(), &1_u64);
        if number >= 10_000 {
            groups.add(b"heavy", &2);
        }
        assert!(groups.by_name.len() <= 100);
    }
    let heaviest = groups.take_heaviest(1);
    assert_eq!(heaviest, [(b"heavy"[..].into(), 20_000)]);
    assert_eq!((groups.rest, groups.overflowed), (20_000, true));
}
