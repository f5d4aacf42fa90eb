use super::*;

fn root_with(membership: &str, files: &[(&str, &str)]) -> tempfile::TempDir {
    let root = tempfile::tempdir().expect("a temporary directory");
    let write = |path: PathBuf, text: &str| {
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("create the directory");
        std::fs::write(path, text).expect("write the file");
    };
    write(root.path().join("proc/self/cgroup"), membership);
    for (path, text) in files {
        let path = root.path().join("sys/fs/cgroup").join(path);
        write(path, &format!("{text}\n"));
    }
    root
}

fn limit_of(membership: &str, files: &[(&str, &str)]) -> Option<u64> {
    cgroup_limit(root_with(membership, files).path())
}

#[test]
fn cgroup_v2_limit_is_the_lowest_of_all_ancestors() {
    assert_eq!(limit_of("0::/\n", &[("memory.max", "500")]), Some(500));
    assert_eq!(limit_of("0::/\n", &[("memory.max", "max")]), None);
    let nested = [("a/memory.max", "300"), ("a/b/memory.max", "max")];
    assert_eq!(limit_of("0::/a/b\n", &nested), Some(300));
}

#[test]
fn cgroup_v1_limit_is_found_where_a_container_mounts_it() {
    let membership = "5:cpu,cpuacct:/pod\n4:memory:/pod/container\n0::/\n";
    let at_root = |text| limit_of(membership, &[("memory/memory.limit_in_bytes", text)]);
    assert_eq!(at_root("700"), Some(700));
    assert_eq!(at_root("9223372036854771712"), None);
}

#[test]
fn sockets_count_only_in_a_limited_cgroup_v2() {
    let bytes = |membership, limit| {
        let statistics = ("memory.stat", "anon 1\nsock_throttled 2\nsock 4096");
        let root = root_with(membership, &[statistics, limit]);
        SocketMemory::find(root.path())?.bytes()
    };
    let version_1 = ("memory/memory.limit_in_bytes", "500");
    assert_eq!(bytes("4:memory:/\n0::/\n", version_1), None);
    assert_eq!(bytes("0::/\n", ("memory.max", "max")), None);
    let limit = ("memory.max", "500");
    assert_eq!(bytes("0::/\n", limit), Some(4_096));
    assert_eq!(bytes("0::/pod/container\n", limit), Some(4_096));
}

#[test]
fn the_lower_of_the_throttling_and_the_hard_limit_counts() {
    let limit = |max, high| limit_of("0::/\n", &[("memory.max", max), ("memory.high", high)]);
    assert_eq!(limit("500", "450"), Some(450));
    assert_eq!(limit("500", "max"), Some(500));
    assert_eq!(limit("max", "450"), Some(450));
}

#[test]
fn all_resident_memory_counts_where_the_kernel_does_not_divide_it() {
    assert_eq!(
        resident_bytes_in("VmRSS:\t 9 kB\nRssAnon:\t 4 kB\n"),
        Some(4 << 10)
    );
    assert_eq!(
        resident_bytes_in("VmSize:\t20 kB\nVmRSS:\t9 kB\n"),
        Some(9 << 10)
    );
    assert_eq!(resident_bytes_in("Name:\tnode\n"), None);
}
