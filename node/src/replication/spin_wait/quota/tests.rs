use super::*;

fn is_below(files: &[(&str, &str)]) -> bool {
    let root = tempfile::tempdir().expect("a temporary directory");
    std::fs::create_dir(root.path().join("cpu")).expect("create the cgroup");
    for (path, text) in files {
        std::fs::write(root.path().join(path), format!("{text}\n")).expect("write the quota");
    }
    is_below_one_cpu_in(root.path())
}

#[test]
fn only_a_quota_below_its_period_counts() {
    assert!(is_below(&[("cpu.max", "50000 100000")]));
    assert!(!is_below(&[("cpu.max", "100000 100000")]));
    assert!(!is_below(&[("cpu.max", "max 100000")]));
    let period = ("cpu/cpu.cfs_period_us", "100000");
    assert!(is_below(&[("cpu/cpu.cfs_quota_us", "5000"), period]));
    assert!(!is_below(&[("cpu/cpu.cfs_quota_us", "-1"), period]));
    assert!(!is_below(&[]));
}
