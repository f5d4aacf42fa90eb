//! Parses the requests that move the home role between sites.

use std::collections::BTreeSet;

use serde::Deserialize;
use standby_api::site::{self, Token};
use standby_core::{Epoch, NodeId};

use super::{RequestError, check_lengths, json, list_items, node_at_epoch};

/// The administrator's approval to promote a replica cluster without a token.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteApproval {
    /// `<namespace>/<name>` of the cluster.
    pub cluster: String,
    /// The highest epoch that the site knew at the time of the approval.
    pub epoch: u64,
    /// Who gave the approval.
    pub by: String,
    /// The reason for the approval.
    pub why: String,
}

/// The requests that concern a site as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteRequests {
    /// Close the view of this epoch in favor of this site.
    pub demote: Option<(String, Epoch)>,
    /// Become the home without data loss.
    pub promote: Option<Token>,
    /// Become the home by force.
    pub force: Option<SiteApproval>,
    /// The diverged volumes to discard.
    pub discard: BTreeSet<NodeId>,
}

impl SiteRequests {
    pub(super) fn parse(&mut self, annotation: &str, value: &str) -> Result<(), RequestError> {
        match annotation {
            site::ANNOTATION_DEMOTE => {
                let request = node_at_epoch(value).map_err(|_| RequestError::SiteAtEpoch)?;
                self.demote = Some((request.node, request.epoch));
            }
            site::ANNOTATION_PROMOTE_SITE => self.promote = Some(value.parse()?),
            site::ANNOTATION_FORCE_PROMOTE_SITE => {
                let approval: SiteApproval = json(value, "")?;
                check_lengths(&approval.by, &approval.why)?;
                self.force = Some(approval);
            }
            site::ANNOTATION_DISCARD_VOLUMES => {
                let volumes: Result<_, _> = list_items(value).map(str::parse).collect();
                self.discard = volumes.map_err(|_| RequestError::Volumes)?;
            }
            _ => return Err(RequestError::Unknown),
        }
        Ok(())
    }
}
