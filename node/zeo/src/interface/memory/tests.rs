use super::*;

#[test]
fn caches_and_buffers_leave_half_of_the_limit() {
    for limit in [MEMORY_MIN_BYTES, 1 << 30, 64 << 30] {
        let budget = Budget::new(Some(limit));
        let used = budget.store_cache + budget.index_cache + budget.memtable + budget.buffers;
        assert!(used <= limit / 2, "{budget:?}");
    }
}
