use std::process::Command;

use super::*;

/// Runs five jobs, of which `failing` fails, and returns the names of those that ran.
fn run(shard: &str, journal: Option<Journal>, failing: &str) -> String {
    let mut jobs = Jobs::new(shard.parse().expect("a shard"), true, journal);
    let mut ran = String::new();
    for name in ["a", "b", "c", "d", "e"] {
        let job = || {
            ran += name;
            ensure!(name != failing, "injected");
            Ok(())
        };
        jobs.run(name, job).expect("the run keeps going");
    }
    assert_eq!(jobs.finish().is_ok(), failing.is_empty());
    ran
}

#[test]
fn shards_run_every_job_once() {
    assert_eq!(
        ["1/3", "2/3", "3/3"].map(|shard| run(shard, None, "")),
        ["ad", "be", "c"]
    );
    for text in ["0/3", "4/3", "1/0", "2", "a/b"] {
        assert!(text.parse::<Shard>().is_err(), "{text}");
    }
}

#[test]
fn an_unfinished_run_resumes_only_on_the_same_sources() -> Result<()> {
    let journals = tempfile::tempdir()?;
    let root = tempfile::tempdir()?;
    crate::cargo::run(
        Command::new("git")
            .args(["init", "--quiet"])
            .arg(root.path()),
    )?;
    let open = |restart| Journal::open(journals.path(), root.path(), "run", restart);
    std::fs::write(root.path().join("Cargo.toml"), "old")?;
    assert_eq!(run("1/2", open(false)?, "c"), "ace");
    assert_eq!(run("1/2", open(false)?, "c"), "c");
    assert_eq!(run("1/2", open(true)?, "c"), "ace");
    std::fs::write(root.path().join("Cargo.toml"), "new")?;
    assert_eq!(run("1/2", open(false)?, "e"), "ace");
    assert_eq!(run("1/2", open(false)?, ""), "e");
    assert_eq!(run("1/2", open(false)?, ""), "ace");

    std::fs::write(open(false)?.expect("a journal").path(), "a\nc")?;
    assert_eq!(run("1/2", open(false)?, ""), "ce");
    Ok(())
}
