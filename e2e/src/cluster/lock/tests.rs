use super::lock_file;

#[test]
fn the_lock_is_exclusive_until_released() {
    let path = std::env::temp_dir().join(format!("lock-{}", std::process::id()));
    let first = lock_file(&path).expect("the lock is free");
    let error = lock_file(&path).expect_err("the lock is held").to_string();
    let own = format!("process {} uses", std::process::id());
    assert!(error.contains(&own), "{error}");
    // Closing would not be enough while another test forks: its child shares the lock until `exec`.
    first.unlock().expect("the file is open");
    lock_file(&path).expect("the lock was released");
    std::fs::remove_file(path).expect("the lock file exists");
}
