use std::io::Write;

use super::*;

const PREFIX: &str = "2027-01-04T20:00:00Z stderr F";

#[test]
fn the_last_lines_of_a_deleted_pod_are_read_once() {
    let host = tempfile::tempdir().unwrap();
    let pod = host.path().join("ours_db-verify_1234");
    std::fs::create_dir_all(pod.join("verify")).unwrap();
    let mut file = File::create(pod.join("verify/0.log")).unwrap();
    let mut logs = PodLogs {
        directories: vec![host.path().to_owned()],
        namespaces: vec!["ours".to_owned()],
        files: BTreeMap::new(),
    };
    writeln!(file, r#"{PREFIX} {{"level":"INFO","message":"started"}}"#).unwrap();
    write!(file, r#"{PREFIX} {{"level":"WARN","#).unwrap();
    assert!(logs.read().unwrap().is_empty());

    writeln!(file, r#""message":"slow"}}"#).unwrap();
    writeln!(file, "{PREFIX} error: cannot restore").unwrap();
    std::fs::remove_dir_all(pod).unwrap();
    let lines = logs.read().unwrap();
    let lines: Vec<_> = lines.iter().map(|one| (one.level, &*one.message)).collect();
    assert_eq!(
        lines,
        [
            (Level::Warning, "slow"),
            (Level::Error, "error: cannot restore")
        ]
    );
    assert!(logs.files.is_empty());
}
