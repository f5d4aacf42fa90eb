//! Parses user requests from the annotations of a `StandbyCluster`. Whether a request is safe is
//! decided by the planner.

mod site;
mod start;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use standby_api::backup::{
    ANNOTATION_BACKUP, ANNOTATION_EXPIRES_AT, ANNOTATION_RESTORE_REQUEST, ANNOTATION_VERIFY_BACKUP,
    REQUEST_LENGTH_MAX,
};
use standby_api::migration::{ANNOTATION_CUTOVER, CutoverRequest};
use standby_api::names;
use standby_api::orders::{self, PREFIX, short};
use standby_api::site::TokenError;
use standby_core::{Epoch, Index};

pub use self::site::{SiteApproval, SiteRequests};
pub use self::start::{Candidate, StartChoice};

/// A request of the form `<pod>@<epoch>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRequest {
    /// The pod name.
    pub node: String,
    /// The epoch in which the user made the request. It is void in any other.
    pub epoch: Epoch,
}

/// The administrator's approval to promote a node that may lack acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DataLossApproval {
    /// `<namespace>/<name>` of the cluster.
    pub cluster: String,
    /// The recorded epoch at the time of the approval.
    pub epoch: u64,
    /// The pod to promote.
    pub node: String,
    /// The highest index whose loss is accepted.
    pub loses_up_to: u64,
    /// Who gave the approval.
    pub by: String,
    /// The reason for the approval.
    pub why: String,
}

impl DataLossApproval {
    /// The highest index whose loss is accepted.
    #[must_use]
    pub fn up_to(&self) -> Index {
        Index(self.loses_up_to)
    }
}

/// The administrator's approval to recover a lost view although some node is unreachable (V10).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecoveryApproval {
    /// `<namespace>/<name>` of the cluster.
    pub cluster: String,
    /// The highest epoch that nodes report.
    pub epoch: u64,
    /// The highest index whose loss is accepted. Required if no promotable node has every
    /// acknowledged write.
    pub loses_up_to: Option<u64>,
    /// Who gave the approval.
    pub by: String,
    /// The reason for the approval.
    pub why: String,
}

/// Why a request is malformed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The value is not `<pod>@<epoch>`.
    #[error("it must be <pod>@<epoch>, for example db-2@17")]
    NodeAtEpoch,
    /// The value is not `<site>@<epoch>`.
    #[error("it must be <site>@<epoch>, for example west@17")]
    SiteAtEpoch,
    /// The value is not a step of a cutover.
    #[error(
        "it must be <step>:<token>@<cluster uid>, with the step check, freeze, finish, \
         finish-running, abort, cancel or force"
    )]
    Cutover,
    /// The value is not a choice of what to start from.
    #[error("it must be <candidate>@<cluster uid>, as in the commands of .status.options")]
    StartFrom,
    /// The value is not a promotion token.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The value is not a list of `<pod>/<volume>`.
    #[error("it must be <pod>/<volume>, separated by commas, as in .status.site.diverged")]
    Volumes,
    /// The value is not a list of `<pod>@<uid>`.
    #[error("it must be <pod>@<pod uid>, separated by commas; {given:?} is not")]
    PodAtUid {
        /// The malformed list item.
        given: String,
    },
    /// The annotation has the request prefix but an unknown name.
    #[error("unknown request; valid requests are {}", orders::ALL.map(short).join(", "))]
    Unknown,
    /// The value is neither `true` nor `false`.
    #[error("it must be \"true\" or \"false\"")]
    TrueOrFalse,
    /// The value is not JSON of the expected form.
    #[error(
        "it must be JSON such as \
         {{\"cluster\":\"shop/db\",\"epoch\":17,{extra_fields}\"by\":\"…\",\"why\":\"…\"}}: \
         {problem}"
    )]
    Json {
        /// Example fields beyond those common to all approvals.
        extra_fields: &'static str,
        /// The parser's error message.
        problem: String,
    },
    /// A text field is empty or too long.
    #[error("{field} must have between 1 and {max} characters")]
    Length {
        /// The field name.
        field: &'static str,
        /// The maximum length.
        max: usize,
    },
}

/// A request annotation as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawRequest {
    /// The annotation's name without its prefix.
    pub name: String,
    /// The annotation's value.
    pub value: String,
    /// The parse error, if any.
    pub error: Option<RequestError>,
}

/// All requests on one `StandbyCluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// Promote this node, with `failover.mode: Manual`.
    pub promote: Option<NodeRequest>,
    /// Switch over to this node, or to [`names::SWITCHOVER_ANY`].
    pub switchover: Option<NodeRequest>,
    /// Promote a node that may lack acknowledged writes.
    pub accept_data_loss: Option<DataLossApproval>,
    /// Recover a lost view without every node.
    pub accept_recovery: Option<RecoveryApproval>,
    /// The pods that must not hold a role.
    pub fenced: BTreeSet<String>,
    /// The pods to restart, each with the UID of the object to replace.
    pub restart: BTreeSet<(String, String)>,
    /// The operator must not change the cluster.
    pub paused: bool,
    /// Verify every copy, once for each value.
    pub scrub: Option<String>,
    /// Withdraw every certificate, once for each value.
    pub revoke_certificates: Option<String>,
    /// A step of the move from the followed etcd.
    pub cutover: Option<CutoverRequest>,
    /// What a new cluster starts from.
    pub start_from: Option<StartChoice>,
    /// The requests that concern the site as a whole.
    pub site: SiteRequests,
    /// Every request annotation, including malformed ones, ordered by name.
    pub given: Vec<RawRequest>,
}

/// The CRD's length limit for an approval's `by`.
const BY_LENGTH_MAX: usize = 256;
/// The CRD's length limit for an approval's `why`.
const WHY_LENGTH_MAX: usize = 1_000;

impl Requests {
    /// Parses the requests among `annotations`. A malformed request is listed in `given` with its
    /// error and otherwise ignored.
    #[must_use]
    pub fn read(annotations: &BTreeMap<String, String>) -> Self {
        let mut requests = Self::default();
        let ours = annotations
            .iter()
            .filter(|(annotation, _)| annotation.starts_with(PREFIX))
            .filter(|(annotation, _)| {
                ![ANNOTATION_EXPIRES_AT, ANNOTATION_RESTORE_REQUEST].contains(&annotation.as_str())
            });
        for (annotation, value) in ours {
            let value = value.trim();
            // An empty value withdraws the request.
            if value.is_empty() {
                continue;
            }
            let error = requests.parse(annotation, value).err();
            // A resource can have thousands of unknown annotations, but the status lists only a few.
            if error == Some(RequestError::Unknown) && requests.given.len() >= names::ORDERS_MAX {
                continue;
            }
            requests.given.push(RawRequest {
                name: short(annotation).to_owned(),
                value: value.to_owned(),
                error,
            });
        }
        requests
    }

    fn parse(&mut self, annotation: &str, value: &str) -> Result<(), RequestError> {
        match annotation {
            names::ANNOTATION_PROMOTE => self.promote = Some(node_at_epoch(value)?),
            names::ANNOTATION_SWITCHOVER => self.switchover = Some(node_at_epoch(value)?),
            names::ANNOTATION_ACCEPT_DATA_LOSS => {
                let extra_fields = "\"node\":\"db-3\",\"losesUpTo\":1234,";
                let approval: DataLossApproval = json(value, extra_fields)?;
                check_lengths(&approval.by, &approval.why)?;
                self.accept_data_loss = Some(approval);
            }
            names::ANNOTATION_ACCEPT_RECOVERY => {
                let approval: RecoveryApproval = json(value, "")?;
                check_lengths(&approval.by, &approval.why)?;
                self.accept_recovery = Some(approval);
            }
            names::ANNOTATION_FENCE => self.fenced = list_items(value).map(str::to_owned).collect(),
            names::ANNOTATION_RESTART => {
                self.restart = list_items(value)
                    .map(pod_at_uid)
                    .collect::<Result<_, _>>()?;
            }
            names::ANNOTATION_PAUSED => {
                self.paused = match value {
                    "true" => true,
                    "false" => false,
                    _ => return Err(RequestError::TrueOrFalse),
                }
            }
            ANNOTATION_BACKUP
            | ANNOTATION_VERIFY_BACKUP
            | names::ANNOTATION_SCRUB
            | names::ANNOTATION_REVOKE_CERTIFICATES => {
                if value.chars().count() > REQUEST_LENGTH_MAX {
                    let field = "the value";
                    let max = REQUEST_LENGTH_MAX;
                    return Err(RequestError::Length { field, max });
                }
                if annotation == names::ANNOTATION_SCRUB {
                    self.scrub = Some(value.to_owned());
                } else if annotation == names::ANNOTATION_REVOKE_CERTIFICATES {
                    self.revoke_certificates = Some(value.to_owned());
                }
            }
            ANNOTATION_CUTOVER => {
                self.cutover = Some(CutoverRequest::parse(value).ok_or(RequestError::Cutover)?);
            }
            names::ANNOTATION_START_FROM => {
                self.start_from = Some(StartChoice::parse(value).ok_or(RequestError::StartFrom)?);
            }
            _ => self.site.parse(annotation, value)?,
        }
        Ok(())
    }

    /// Whether `pod` is fenced.
    #[must_use]
    pub fn fences(&self, pod: &str) -> bool {
        self.fenced.contains(pod)
    }

    /// Whether a restart of the pod with this name and UID is requested.
    #[must_use]
    pub fn restarts(&self, pod: &str, uid: &str) -> bool {
        self.restart
            .iter()
            .any(|(name, of)| name == pod && of == uid)
    }
}

fn list_items(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

fn node_at_epoch(value: &str) -> Result<NodeRequest, RequestError> {
    let (node, epoch) = value.split_once('@').ok_or(RequestError::NodeAtEpoch)?;
    let epoch = epoch.parse().map_err(|_| RequestError::NodeAtEpoch)?;
    if node.is_empty() {
        return Err(RequestError::NodeAtEpoch);
    }
    Ok(NodeRequest {
        node: node.to_owned(),
        epoch: Epoch(epoch),
    })
}

fn pod_at_uid(part: &str) -> Result<(String, String), RequestError> {
    match part.split_once('@') {
        Some((pod, uid)) if !pod.is_empty() && !uid.is_empty() => {
            Ok((pod.to_owned(), uid.to_owned()))
        }
        _ => Err(RequestError::PodAtUid {
            given: part.to_owned(),
        }),
    }
}

fn json<'a, T: Deserialize<'a>>(
    value: &'a str,
    extra_fields: &'static str,
) -> Result<T, RequestError> {
    serde_json::from_str(value).map_err(|error| RequestError::Json {
        extra_fields,
        problem: error.to_string(),
    })
}

fn check_lengths(by: &str, why: &str) -> Result<(), RequestError> {
    for (field, text, max) in [("by", by, BY_LENGTH_MAX), ("why", why, WHY_LENGTH_MAX)] {
        if !(1..=max).contains(&text.trim().chars().count()) {
            return Err(RequestError::Length { field, max });
        }
    }
    Ok(())
}
