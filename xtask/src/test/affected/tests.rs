use super::*;

fn affected(file: &str) -> Vec<String> {
    let members = members().unwrap();
    let affected = affected_by(&[Path::new(file)], &members);
    affected.map(|package| package.name.clone()).collect()
}

#[test]
fn an_edit_affects_its_package_and_all_that_use_it() {
    let names = affected("node/etcd/src/lib.rs");
    for name in ["etcd", "mirror", "node", "demo"] {
        assert!(names.contains(&format!("standby-{name}")), "{names:?}");
    }
    for name in ["store", "zeo", "operator-core"] {
        assert!(!names.contains(&format!("standby-{name}")), "{names:?}");
    }
}

#[test]
fn an_edit_affects_a_package_whose_tests_use_it() {
    assert!(affected("e2e/fleet/src/lib.rs").contains(&"standby-operator".to_owned()));
}

#[test]
fn a_file_outside_every_package_affects_all() {
    assert_eq!(affected("crds/any.yaml").len(), members().unwrap().len());
}

#[test]
fn only_edits_to_the_interfaces_spare_the_network_tests() {
    let etcd = Path::new("node/etcd/src/lib.rs");
    assert!(!affects_network_tests(&[etcd]));
    for other in ["node/src/lib.rs", "node/core/src/lib.rs", "Cargo.lock"] {
        assert!(affects_network_tests(&[etcd, Path::new(other)]));
    }
}
