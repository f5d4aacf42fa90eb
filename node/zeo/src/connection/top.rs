//! Counts a connection's calls for `top`, and serves that call.

use std::time::Duration;

use standby_diagnosis::Grouping;
use standby_diagnosis::limits::TOP_MAX;
use standby_diagnosis::top::{Load, Source};
use standby_diagnosis::usage::UNKNOWN_CLASS;
use standby_zeo_protocol::{Call, Value, record};

use super::arguments::Arguments;
use super::{Connection, Outcome, Reply};
use crate::errors::{storage_error, value_error};

impl Connection {
    /// `top(milliseconds, class_prefix)` counts this node's load, and returns a report in JSON.
    pub(super) fn top(&mut self, args: Arguments<'_>) -> Outcome<Reply> {
        let duration = |value: &Value| {
            let duration = Duration::from_millis(value.as_u64()?);
            (duration <= TOP_MAX).then_some(duration)
        };
        let expected = format!("up to {} milliseconds", TOP_MAX.as_millis());
        let duration = args.get(0, &expected, duration)?;
        let prefix = args.optional(1, Arguments::bytes)?.unwrap_or_default();
        let prefix = Grouping::check_prefix(prefix.to_vec());
        let run = self.shared.top.start(Grouping {
            prefix: prefix.map_err(|error| value_error(format!("the prefix {error}")))?,
            ..Grouping::default()
        });
        let run = run.map_err(|error| storage_error(error.to_string()))?;
        self.answer_later(args, async move {
            tokio::time::sleep(duration).await;
            let json = serde_json::to_string(&run.finish());
            Ok(json.expect("a report has only strings as keys").into())
        });
        Ok(None)
    }

    pub(super) fn count_call(&self, call: &Call) {
        if !self.source.is_counted() {
            return;
        }
        let mut load = Load {
            calls: 1,
            ..Load::default()
        };
        self.source.count_client(None, &load);
        self.source.count_method(&call.method, &load);
        let stores = [&b"storea"[..], b"restorea", b"storeBlobEnd"];
        if stores.contains(&&call.method[..])
            && let Some(data) = call.args.get(2).and_then(Value::as_bytes)
        {
            load.received_bytes = data.len() as u64;
            count_record(&self.source, data, &load);
        }
    }
}

pub(super) fn count_load(source: &Source, data: &[u8]) {
    if source.is_counted() {
        let load = Load {
            calls: 1,
            sent_bytes: data.len() as u64,
            ..Load::default()
        };
        count_record(source, data, &load);
    }
}

fn count_record(source: &Source, data: &[u8], load: &Load) {
    let class = record::class_name(data);
    let class = class.as_deref().unwrap_or(UNKNOWN_CLASS);
    source.count_key(class.as_bytes(), load);
}
