use super::*;

#[test]
fn only_the_thread_that_creates_a_cache_sees_few_cpus() {
    let cpus = || std::thread::available_parallelism().unwrap().get();
    let before = cpus();
    assert_eq!(on_few_cpus(1, cpus), 1);
    assert_eq!(cpus(), before);
}
