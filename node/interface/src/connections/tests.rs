use super::*;

#[test]
fn the_scarcest_resource_limits_connections() {
    let allowed = |open_files, memory_limit| {
        let limits = ConnectionLimits {
            max: 20_000,
            files_each: 2,
            memory_limit,
        };
        limits.allowed(open_files)
    };
    let files = "the open file limit (ulimit -n)";
    assert_eq!(allowed(None, None), (20_000, "the built-in maximum"));
    assert_eq!(allowed(Some(1_024), Some(256 << 20)), (256, files));
    assert_eq!(allowed(Some(10_048), None), (4_000, files));
    let small = allowed(Some(1 << 20), Some(256 << 20));
    assert_eq!(small, (2_048, "the memory limit"));
}
