use std::process::{Command, Stdio};

use super::PidFile;

#[test]
fn identifies_a_running_process_by_pid_and_start_time() {
    let path = std::env::temp_dir().join(format!("pid-file-{}", std::process::id()));
    let file = PidFile(path.clone());
    assert_eq!(file.running(), None);
    let mut child = Command::new("sleep")
        .arg("600")
        .stdin(Stdio::null())
        .spawn()
        .expect("sleep starts");
    file.write(child.id()).expect("the PID file is writable");
    let process = i32::try_from(child.id()).expect("small");
    assert_eq!(file.running(), Some(process));
    std::fs::write(&path, format!("{process} 1")).expect("the PID file is writable");
    assert_eq!(file.running(), None, "the start time differs");
    file.write(child.id()).expect("the PID file is writable");
    child.kill().expect("sleep can be killed");
    child.wait().expect("sleep exits");
    assert_eq!(file.running(), None);
    assert!(
        file.write(child.id()).is_err(),
        "an exited process cannot be recorded"
    );
    std::fs::remove_file(path).expect("the PID file exists");
}
