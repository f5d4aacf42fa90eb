use std::io;
use std::sync::{Arc, Mutex};

use super::*;

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .lock()
            .expect("the lock is not poisoned")
            .extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn json_line_has_the_epoch_and_the_event_fields() {
    let buffer = Buffer::default();
    let writer = buffer.clone();
    let lines = tracing_subscriber::fmt()
        .event_format(JsonLines)
        .with_writer(move || writer.clone())
        .finish();
    set_epoch(7);
    tracing::subscriber::with_default(lines, || {
        tracing::info!(bytes = 3_u64, level = 5, "a \"tail\"");
    });
    let text = buffer.0.lock().expect("the lock is not poisoned").clone();
    let line: Value = serde_json::from_slice(&text).expect("one JSON object");
    assert_eq!((&line["epoch"], &line["bytes"]), (&7.into(), &3.into()));
    assert_eq!(line["level"], "INFO");
    assert_eq!(line["message"], "a \"tail\"");
}
