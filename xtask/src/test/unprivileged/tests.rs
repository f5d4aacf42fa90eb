use std::path::Path;

use super::command;
use crate::cargo;

#[test]
#[ignore = "needs root"]
fn the_program_reads_a_private_directory_of_root_but_cannot_write_to_it() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "text").unwrap();
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    std::fs::set_permissions(directory.path(), private).unwrap();

    let read = cargo::output(command(Path::new("cat")).arg(&file));
    assert_eq!(read.unwrap(), "text");
    let removal = command(Path::new("rm")).arg("-f").arg(&file).output();
    assert!(!removal.unwrap().status.success());
}
