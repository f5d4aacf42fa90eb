use super::*;
use crate::test_support::key;
use standby_core::{ClusterId, NodeId};

fn node() -> NodeId {
    NodeId::new("db-1", "00000000000000a1")
}

fn first(id: &str) -> View {
    View::first(ClusterId(id.into()), node())
}

#[test]
fn older_view_is_ignored_but_another_cluster_id_replaces() {
    let views = ViewWatermarks::default();
    let later = first("c1").promote(node());
    views.saw(&key(), later.clone());
    views.saw(&key(), first("c1"));
    assert_eq!(views.highest(&key()), Some(later));
    views.saw(&key(), first("c2"));
    assert_eq!(views.highest(&key()), Some(first("c2")));
    views.forget(&key());
    assert_eq!(views.highest(&key()), None);
}

#[test]
fn watermark_survives_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let place = directory.path().join("views");
    let later = first("c1").promote(node());
    let views = ViewWatermarks::load_from(&place);
    views.saw(&key(), first("c1"));
    views.saw(&key(), later.clone());
    drop(views);
    let next = ViewWatermarks::load_from(&place);
    assert_eq!(next.highest(&key()), Some(later));
    next.forget(&key());
    assert_eq!(ViewWatermarks::load_from(&place).highest(&key()), None);
}

#[test]
fn corrupt_file_is_skipped() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = file(directory.path(), &key());
    fs::create_dir_all(path.parent().expect("a directory")).expect("made");
    fs::write(&path, "half a vi").expect("written");
    assert_eq!(
        ViewWatermarks::load_from(directory.path()).highest(&key()),
        None
    );
}
