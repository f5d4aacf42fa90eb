//! Every build must open the data directories that released builds wrote, and read them whole.
//!
//! The fixtures come from the `write_data_fixture` example and are never regenerated.

mod support;

use std::path::Path;
use std::process::Command;

use support::{Node, contents};

#[tokio::test]
async fn the_data_directory_of_14e06c0_opens_whole_and_accepts_writes() {
    let binary = Path::new(env!("CARGO_BIN_EXE_standby-node"));
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released_data/14e06c0");
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path();
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(fixture.join("data.tar.gz"))
        .current_dir(data_dir)
        .status();
    assert!(unpacked.unwrap().success());

    let node = Node::start(binary, data_dir).unwrap();
    let mut client = node.client().await.unwrap();
    let expected = std::fs::read_to_string(fixture.join("contents.txt")).unwrap();
    assert_eq!(contents(&mut client).await.unwrap(), expected);
    // Rebuilding the state from the log would give the same contents and hide an unreadable engine.
    assert!(!data_dir.join("engine.damaged").exists());

    client.put("written", "by this build", None).await.unwrap();
    let after_write = contents(&mut client).await.unwrap();
    assert!(after_write.contains("event Put written=by this build"));
    drop(node);
    let node = Node::start(binary, data_dir).unwrap();
    let mut client = node.client().await.unwrap();
    assert_eq!(contents(&mut client).await.unwrap(), after_write);
}
