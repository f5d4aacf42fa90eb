//! The greeting, the client's answer, and the `ruok` health check.

use bytes::Bytes;
use standby_interface::Stream;
use standby_interface::limits::HANDSHAKE_TIMEOUT;
use standby_zeo_protocol::limits::HANDSHAKE_BYTES_MAX;
use standby_zeo_protocol::{Encoding, Value};
use tokio::time::timeout;

use super::Outcome;
use super::link::Link;
use crate::event_log::Severity;
use crate::limits::HANDSHAKE_SILENCE;
use crate::options::WireEncoding;
use crate::shared::Shared;

/// Agrees on the encoding. Returns `None` if the connection is over.
pub(super) async fn greet(shared: &Shared, stream: Box<dyn Stream>, peer: &str) -> Option<Link> {
    let encoding = match shared.options.encoding {
        WireEncoding::Pickle => Encoding::Pickle,
        WireEncoding::Msgpack => Encoding::Msgpack,
    };
    let mut link = Link::new(stream, encoding, &shared.memory);
    link.send_frame(encoding.handshake());
    let mut answer = timeout(HANDSHAKE_SILENCE, first_frame(&mut link)).await;
    if answer.is_err() {
        if encoding == Encoding::Msgpack {
            let cure = "no answer to the M5 greeting: install the msgpack package on the client, \
                        or use the pickle encoding";
            shared.log.write(Severity::Warning, peer, cure);
        }
        answer = timeout(HANDSHAKE_TIMEOUT, first_frame(&mut link)).await;
    }
    // Probes and clients that try several addresses end here, too often to be logged.
    let Ok(Ok(answer)) = answer else {
        shared.metrics.no_handshake.inc();
        return None;
    };
    if &answer[..] == b"ruok" {
        link.send_frame(status_json(shared).as_bytes());
        link.flush().await.ok()?;
        return None;
    }
    let Some(chosen) = Encoding::from_handshake(&answer) else {
        shared.metrics.protocol_errors.inc();
        let answer = answer.escape_ascii();
        let message = format!("unsupported protocol \"{answer}\": clients need ZEO 5 or later");
        shared.log.write(Severity::Warning, peer, message);
        return None;
    };
    link.set_encoding(chosen);
    Some(link)
}

async fn first_frame(link: &mut Link) -> Outcome<Bytes> {
    link.flush().await?;
    loop {
        if let Some(frame) = link.next_frame(HANDSHAKE_BYTES_MAX)? {
            return Ok(frame);
        }
        link.read().await?;
    }
}

fn status_json(shared: &Shared) -> String {
    let to_json = |value: Value| match value {
        Value::Bool(flag) => flag.into(),
        Value::Int(number) => number.into(),
        Value::Float(number) => number.into(),
        other => serde_json::Value::from(other.as_str()),
    };
    let fields = shared
        .status()
        .map(|(name, value)| (name.to_owned(), to_json(value)));
    let status = serde_json::Map::from_iter(fields);
    serde_json::json!({ &shared.options.storage: status }).to_string()
}
