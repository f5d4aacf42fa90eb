use super::*;

#[test]
fn a_new_plugin_replaces_the_earlier_one_and_is_executable() {
    let root = tempfile::tempdir().unwrap();
    let (plugin, directory) = (root.path().join("built"), root.path().join("new/bin"));
    for contents in ["earlier", "later"] {
        std::fs::write(&plugin, contents).unwrap();
        replace(&plugin, &directory).unwrap();
    }

    let installed = directory.join(PLUGIN);
    assert_eq!(std::fs::read_to_string(&installed).unwrap(), "later");
    let mode = installed.metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o755);
}

#[test]
fn a_failed_copy_keeps_the_earlier_plugin_and_leaves_nothing_else() {
    let directory = tempfile::tempdir().unwrap();
    let installed = directory.path().join(PLUGIN);
    std::fs::write(&installed, "earlier").unwrap();

    replace(&directory.path().join("missing"), directory.path()).unwrap_err();
    assert_eq!(std::fs::read_to_string(&installed).unwrap(), "earlier");
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[test]
fn a_file_that_cannot_run_here_is_not_installed() {
    let (source, destination) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(source.path().join(PLUGIN), "not a program").unwrap();

    let message = install(source.path(), Some(destination.path()));
    assert!(message.contains("cargo install"), "{message}");
    assert!(!destination.path().join(PLUGIN).exists());
}
