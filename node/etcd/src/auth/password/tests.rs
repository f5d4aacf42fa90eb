use futures::FutureExt as _;

use super::*;

async fn matches(pool: &Passwords, password: &str, hash: &Bytes) -> bool {
    let verified = pool.verify_then(password.as_bytes(), hash.clone(), || ());
    verified.await.unwrap().is_some()
}

#[tokio::test]
async fn only_the_right_password_matches_also_once_it_is_remembered() {
    let pool = Passwords::new(4);
    let hash = pool.hash("secret".into()).await.unwrap();
    assert!(hash.starts_with(b"$2a$04$"));
    for _ in 0..2 {
        assert!(!matches(&pool, "Secret", &hash).await);
        assert!(matches(&pool, "secret", &hash).await);
    }
    assert!(!matches(&pool, "", &Bytes::new()).await);
    let too_long = pool.hash(vec![b'x'; 73].into()).await;
    assert_eq!(too_long, Err(AuthError::PasswordTooLong.into()));
}

#[tokio::test(start_paused = true)]
async fn logins_beyond_the_queue_are_refused_and_queued_ones_time_out() {
    let pool = Passwords::new(4);
    let workers = u32::try_from(pool.workers.available_permits()).unwrap();
    let _busy = pool.workers.try_acquire_many(workers).unwrap();
    let login = || Box::pin(tokio::task::unconstrained(pool.run("hash".into(), || ())));
    let mut queued: Vec<_> = (0..PASSWORD_QUEUE_MAX).map(|_| login()).collect();
    assert!(
        queued
            .iter_mut()
            .all(|login| login.now_or_never().is_none())
    );
    assert_eq!(
        login().await,
        Err(EtcdError::TooManyRequests(Limit::Passwords))
    );
    assert_eq!(queued.remove(0).await, Err(EtcdError::Timeout));
}

#[tokio::test]
async fn a_login_takes_turns_with_the_full_queue_of_another_user() {
    let pool = Passwords::new(4);
    let noisy = pool.hash("new".into()).await.unwrap();
    let quiet = pool.hash("secret".into()).await.unwrap();
    pool.workers.forget_permits(usize::MAX);
    let login =
        |password, hash| Box::pin(tokio::task::unconstrained(matches(&pool, password, hash)));
    let mut retries: Vec<_> = (0..PASSWORD_QUEUE_MAX)
        .map(|_| login("outdated", &noisy))
        .collect();
    let mut other = login("secret", &quiet);
    for waiting in retries.iter_mut().chain([&mut other]) {
        assert!(waiting.now_or_never().is_none());
    }
    pool.workers.add_permits(1);
    // The other retries stay queued, so this login would time out behind them.
    assert!(!retries.remove(0).await);
    assert!(other.await);
}

#[test]
fn a_password_file_loses_its_line_end_and_errors_do_not_quote_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |text: &str| {
        std::fs::write(file.path(), text).unwrap();
        read_password_file(file.path())
    };
    assert_eq!(read(" a b\r\n").unwrap(), " a b");
    assert_eq!(read("\u{feff}a\r\n").unwrap(), "a");
    assert!(read("\u{feff}").is_err());
    assert!(read("\n").unwrap_err().contains("1 to 72 bytes"));
    let error = read(&"secret".repeat(13)).unwrap_err();
    assert!(error.starts_with("--root-password-file") && !error.contains("secret"));
    let utf16 = [&b"\xff\xfe"[..], &b"a\0".repeat(72), b"\r\0\n\0"].concat();
    std::fs::write(file.path(), utf16).unwrap();
    assert_eq!(read_password_file(file.path()).unwrap(), "a".repeat(72));
}
