//! The calls to the cluster's primary, over its control port.

use std::error::Error as StdError;
use std::time::Instant;

use prost::Message as _;
use standby_archive::{Error, Result};
use standby_control::mirror::{
    HASH_MISMATCH, SOURCE_EXCEEDS_MEMORY, SOURCE_EXCEEDS_QUOTA, SOURCE_EXCEEDS_VOLUME,
    SOURCE_UNSUPPORTED, TARGET_UNREACHABLE,
};
use standby_control::session::{MirrorSession, OperatorSession};
use standby_control::v1;
use standby_etcd::pb::mirrorpb::{Call, Refusal, Reply};
use standby_interface::{Connecting, Stream};
use tokio::time::timeout;

use crate::limits::{CALL_TIMEOUT, SCAN_TIMEOUT, SESSION_IDLE_MAX};

/// Connects to a node's control port.
pub type Dial = Box<dyn Fn(v1::FeedSource) -> Connecting<'static>>;

type Session = MirrorSession<Box<dyn Stream>>;

const CLOSED: &str = "the node closed the connection";

pub(crate) struct Target {
    cluster_id: String,
    dial: Dial,
    /// The first is the one in use.
    nodes: Vec<v1::FeedSource>,
    /// With the time of its last reply. A call takes it, so a canceled call closes it.
    session: Option<(Session, Instant)>,
}

impl Target {
    pub fn new(cluster_id: &str, dial: Dial) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            dial,
            nodes: Vec::new(),
            session: None,
        }
    }

    pub fn set_nodes(&mut self, nodes: &[v1::FeedSource]) {
        self.session
            .take_if(|_| self.nodes.first() != nodes.first());
        self.nodes = nodes.to_vec();
    }

    /// Tries each node once. Every command is safe to repeat (M1).
    pub async fn call(&mut self, call: &Call) -> Result<Reply> {
        let limit = if call.hash_revision > 0 {
            SCAN_TIMEOUT
        } else {
            CALL_TIMEOUT
        };
        let mut failures = vec!["no primary takes the mirror's calls".to_owned()];
        for _ in 0..self.nodes.len() {
            let failure = match timeout(limit, self.exchange(call)).await {
                Ok(Ok(reply)) => match reason(&reply) {
                    None => return Ok(reply),
                    Some(TARGET_UNREACHABLE) => reply.message,
                    Some(reason) => return Err(Error::new(reason, reply.message)),
                },
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no answer within {limit:?}"),
            };
            failures.push(format!("{}: {failure}", self.nodes[0].name));
            self.session = None;
            self.nodes.rotate_left(1);
        }
        Err(Error::new(TARGET_UNREACHABLE, failures.join("; ")))
    }

    async fn exchange(&mut self, call: &Call) -> Result<Reply, Box<dyn StdError>> {
        let mut session = match self.session.take() {
            Some((session, used)) if used.elapsed() < SESSION_IDLE_MAX => session,
            _ => timeout(CALL_TIMEOUT, self.attach()).await??,
        };
        session.send(&call.encode_to_vec().into())?;
        let reply = Reply::decode(session.recv().await?.ok_or(CLOSED)?)?;
        self.session = Some((session, Instant::now()));
        Ok(reply)
    }

    async fn attach(&self) -> Result<Session, Box<dyn StdError>> {
        let mut session = OperatorSession::new((self.dial)(self.nodes[0].clone()).await?);
        let order = Some(v1::order::Order::AttachMirror(v1::AttachMirror {}));
        session.send(&v1::Order { sequence: 1, order })?;
        loop {
            let report = session.recv().await?.ok_or(CLOSED)?;
            if report.cluster_id != self.cluster_id {
                return Err(
                    format!("the node belongs to the cluster {}", report.cluster_id).into(),
                );
            } else if !report.refused.is_empty() {
                return Err(report.refused.into());
            } else if report.answers == 1 {
                return Ok(session.into_mirror());
            }
        }
    }
}

/// An unknown refusal must not pass for a reply without mirroring, which means a finished cutover.
fn reason(reply: &Reply) -> Option<&'static str> {
    match Refusal::try_from(reply.refusal) {
        Ok(Refusal::None) => None,
        Ok(Refusal::Unavailable) | Err(_) => Some(TARGET_UNREACHABLE),
        Ok(Refusal::Mismatch) => Some(HASH_MISMATCH),
        Ok(Refusal::Quota) => Some(SOURCE_EXCEEDS_QUOTA),
        Ok(Refusal::Memory) => Some(SOURCE_EXCEEDS_MEMORY),
        Ok(Refusal::TooLarge) => Some(SOURCE_UNSUPPORTED),
        Ok(Refusal::Volume) => Some(SOURCE_EXCEEDS_VOLUME),
    }
}
