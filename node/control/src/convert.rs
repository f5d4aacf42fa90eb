//! Conversions between wire messages and core types. A missing required field is an error, never a
//! default.

use std::collections::BTreeSet;

use standby_core::credentials::{Credential, Credentials};
use standby_core::{ClusterId, Epoch, Latency, Loss, Micros, NodeId, View};

use crate::v1;

/// A required field is missing from a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("control message: {0} is missing or empty")]
pub struct ConvertError(&'static str);

impl From<&NodeId> for v1::NodeId {
    fn from(node: &NodeId) -> Self {
        Self {
            name: node.name.clone(),
            volume: node.volume.0.clone(),
        }
    }
}

impl TryFrom<v1::NodeId> for NodeId {
    type Error = ConvertError;

    fn try_from(node: v1::NodeId) -> Result<Self, ConvertError> {
        if node.name.is_empty() {
            return Err(ConvertError("node.name"));
        }
        if node.volume.is_empty() {
            return Err(ConvertError("node.volume"));
        }
        Ok(Self::new(node.name, node.volume))
    }
}

impl From<&Credentials> for v1::Credentials {
    fn from(record: &Credentials) -> Self {
        let valid = record.valid.iter().map(|(user, valid)| v1::Credential {
            user: user.clone(),
            serial: valid.serial,
            nonce: valid.nonce,
        });
        Self {
            author: record.author.clone(),
            issued: record.issued,
            valid: valid.collect(),
        }
    }
}

impl From<v1::Credentials> for Credentials {
    fn from(record: v1::Credentials) -> Self {
        let valid = record.valid.into_iter().map(|valid| {
            let (serial, nonce) = (valid.serial, valid.nonce);
            (valid.user, Credential { serial, nonce })
        });
        Self {
            author: record.author,
            issued: record.issued,
            valid: valid.collect(),
        }
    }
}

impl From<&View> for v1::View {
    fn from(view: &View) -> Self {
        Self {
            cluster_id: view.cluster_id.0.clone(),
            epoch: view.epoch.0,
            primary: Some((&view.primary).into()),
            synchronous: view.synchronous.iter().map(Into::into).collect(),
            alone: view.alone,
            complete: view.complete.iter().map(Into::into).collect(),
            loss: view.loss.map(Into::into),
            run: view.run.clone(),
        }
    }
}

impl TryFrom<v1::View> for View {
    type Error = ConvertError;

    fn try_from(view: v1::View) -> Result<Self, ConvertError> {
        if view.cluster_id.is_empty() {
            return Err(ConvertError("view.cluster_id"));
        }
        if view.epoch == 0 {
            return Err(ConvertError("view.epoch"));
        }
        Ok(Self {
            cluster_id: ClusterId(view.cluster_id),
            epoch: Epoch(view.epoch),
            primary: view
                .primary
                .ok_or(ConvertError("view.primary"))?
                .try_into()?,
            run: view.run,
            synchronous: nodes(view.synchronous)?,
            alone: view.alone,
            complete: nodes(view.complete)?,
            loss: view.loss.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<Loss> for v1::Loss {
    fn from(loss: Loss) -> Self {
        Self {
            epoch: loss.epoch.0,
            total: loss.total,
        }
    }
}

impl TryFrom<v1::Loss> for Loss {
    type Error = ConvertError;

    fn try_from(loss: v1::Loss) -> Result<Self, ConvertError> {
        if loss.epoch == 0 {
            return Err(ConvertError("view.loss.epoch"));
        }
        Ok(Self {
            epoch: Epoch(loss.epoch),
            total: loss.total,
        })
    }
}

fn nodes(nodes: Vec<v1::NodeId>) -> Result<BTreeSet<NodeId>, ConvertError> {
    nodes.into_iter().map(TryInto::try_into).collect()
}

impl From<Latency> for v1::Latency {
    fn from(latency: Latency) -> Self {
        Self {
            mean_us: latency.mean.0,
            slow_for_us: latency.slow_for.0,
            stalled: latency.stalled,
        }
    }
}

impl From<v1::Latency> for Latency {
    fn from(latency: v1::Latency) -> Self {
        Self {
            mean: Micros(latency.mean_us),
            slow_for: Micros(latency.slow_for_us),
            stalled: latency.stalled,
        }
    }
}

#[cfg(test)]
mod tests;
