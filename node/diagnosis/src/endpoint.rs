//! The HTTP endpoints on etcd's client ports. A response has one JSON [`Message`] on each line, and
//! ends with a result or an error.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};

use crate::Grouping;
use crate::limits::{DEPTH_MAX, ROWS_DEFAULT, ROWS_MAX, TOP_DEFAULT, TOP_MAX};
use crate::text::{escape, split_hex};

/// The path of a scan, whose result is a [`crate::usage::Usage`].
pub const USAGE: &str = "/standby/usage";
/// The path of a run of `top`, whose result is a [`crate::top::Report`].
pub const TOP: &str = "/standby/top";
/// The path that finds the revision of a time, which follows it as the query, in milliseconds since
/// 1970. Its result is a [`Dated`].
pub const REVISION: &str = "/standby/revision";

/// The revision of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Dated {
    /// The node has no record of that time.
    Unknown,
    /// A primary's clock went back across that time.
    Ambiguous {
        /// The first and the last revision that it may stand for.
        candidates: [i64; 2],
    },
    /// The time is known.
    Found {
        /// The last revision that was surely written by then. It may have been compacted.
        revision: i64,
        /// Later revisions may have been written up to this long before the time.
        doubt_ms: u64,
    },
}

/// A line of a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Message<T> {
    /// The work is still running.
    Progress(Progress),
    /// The work is done.
    Result(T),
    /// The work has failed.
    Error(String),
}

/// The progress of a scan in bytes, or of a run of `top` in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The amount that is done.
    pub done: u64,
    /// The whole amount. For a scan this is an estimate.
    pub total: u64,
}

/// The parameters of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// `prefix` and `depth`.
    pub grouping: Grouping,
    /// `limit`: the rows of each list of a scan.
    pub rows: usize,
    /// `millis`: the duration of a run.
    pub duration: Duration,
}

impl Default for Query {
    fn default() -> Self {
        Self {
            grouping: Grouping::default(),
            rows: ROWS_DEFAULT,
            duration: TOP_DEFAULT,
        }
    }
}

impl Query {
    /// Parses the query string of a URL.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut query = Self::default();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let number = |max: usize| {
                let number = value
                    .parse()
                    .ok()
                    .filter(|number| (1..=max).contains(number));
                let value = escape(value.as_bytes());
                number.ok_or_else(|| format!("{name} must be from 1 to {max}, was \"{value}\""))
            };
            match name {
                "prefix" => {
                    let prefix = percent_decode(value).and_then(Grouping::check_prefix);
                    query.grouping.prefix = prefix.map_err(|error| format!("prefix {error}"))?;
                }
                "depth" => query.grouping.depth = number(DEPTH_MAX)?,
                "limit" => query.rows = number(ROWS_MAX)?,
                "millis" => {
                    let max = usize::try_from(TOP_MAX.as_millis()).unwrap_or(usize::MAX);
                    query.duration = Duration::from_millis(number(max)? as u64);
                }
                _ => {
                    return Err(format!(
                        "unknown parameter \"{}\"; valid are prefix, depth, limit and millis",
                        escape(name.as_bytes())
                    ));
                }
            }
        }
        Ok(query)
    }

    pub(crate) fn encode(&self) -> String {
        let depth = self.grouping.depth;
        let rows = self.rows;
        let millis = self.duration.as_millis();
        let prefix = percent_encode(&self.grouping.prefix, NON_ALPHANUMERIC);
        format!("depth={depth}&limit={rows}&millis={millis}&prefix={prefix}")
    }
}

fn percent_decode(text: &str) -> Result<Vec<u8>, String> {
    // The library would take a malformed escape literally, and so scan another prefix.
    let mut escapes = text.split('%').skip(1);
    if escapes.any(|rest| split_hex(rest.as_bytes()).is_none()) {
        return Err("has a % without two hexadecimal digits".to_owned());
    }
    Ok(percent_decode_str(&text.replace('+', " ")).collect())
}

#[cfg(test)]
mod tests;
