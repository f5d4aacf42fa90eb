use super::worker_threads;

#[test]
fn workers_follow_the_cpus_as_far_as_the_memory_allows() {
    assert_eq!(worker_threads(64, None), 64);
    assert_eq!(worker_threads(16, Some(4 << 30)), 16);
    assert_eq!(worker_threads(64, Some(128 << 20)), 8);
}
