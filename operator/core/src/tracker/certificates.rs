//! The user's certificates whose renewal is overdue, as of the last time that their Secrets were read.

use jiff::Timestamp;
use standby_api::StandbyClusterStatus;
use standby_api::reasons::{ConditionReason, EventReason};

use super::Impact;
use crate::model::{Aspect, Event};
use crate::resources::expiry::{Expiry, Purpose, Supplied};

/// The warning about each such certificate, and what it means for clients once nothing can replace it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Certificates(Vec<(Event, Option<Impact>)>);

impl Certificates {
    /// Takes what was read at `wall`, and returns the warnings that are new. A later time is never
    /// compared with these dates, because the certificate may have been renewed by then.
    pub(crate) fn update(&mut self, read: &[(Supplied, Expiry)], wall: Timestamp) -> Vec<Event> {
        let overdue = read.iter().filter(|(_, expiry)| expiry.overdue <= wall);
        let warnings = overdue.map(|(supplied, expiry)| warning(supplied, expiry, wall));
        let known = std::mem::replace(&mut self.0, warnings.collect());
        let new = self.0.iter().filter(|warning| !known.contains(warning));
        new.map(|(event, _)| event.clone()).collect()
    }

    /// Keeps what the previous leader reported until the Secrets have been read.
    pub(super) fn restore(&mut self, status: &StandbyClusterStatus) {
        let aspects = [
            (Aspect::Writes, Impact::Writes),
            (Aspect::Readiness, Impact::Clients),
            (Aspect::Stall, Impact::Indirect),
        ];
        let reported = aspects.into_iter().find_map(|(aspect, impact)| {
            let is_expired = aspect.had(ConditionReason::CertificateExpired, status);
            let found = aspect.condition(status).filter(|_| is_expired)?;
            let event = Event::new(EventReason::CertificateExpired, &found.message);
            Some((event, Some(impact)))
        });
        self.0 = Vec::from_iter(reported);
    }

    /// Describes the certificates that have expired with at least this impact.
    pub(crate) fn expired(&self, least: Impact) -> Option<String> {
        let expired = self.0.iter().filter(|(_, impact)| *impact >= Some(least));
        let messages: Vec<&str> = expired.map(|(event, _)| event.message.as_str()).collect();
        (!messages.is_empty()).then(|| messages.join("; and "))
    }
}

fn warning(supplied: &Supplied, expiry: &Expiry, wall: Timestamp) -> (Event, Option<Impact>) {
    let expires = expiry.expires;
    let (effect, impact) = match supplied.purpose {
        Purpose::Server => ("no client can connect without it", Impact::Writes),
        // The operator cannot tell whether any client still has a certificate of this CA.
        Purpose::ClientCa => (
            "the clients of that CA cannot connect without it, so remove it only if it has none",
            Impact::Indirect,
        ),
        Purpose::ClusterCa => ("clients need it to verify the nodes", Impact::Clients),
        Purpose::FeedCa => ("it signs the feed's certificates", Impact::Indirect),
        Purpose::StoreCa => ("backups need it to verify the store", Impact::Indirect),
        Purpose::SourceCa | Purpose::SourceClient => {
            ("the mirror needs it to reach the source", Impact::Indirect)
        }
    };
    let (reason, verb) = if expires < wall {
        (EventReason::CertificateExpired, "expired")
    } else {
        (EventReason::CertificateExpiring, "expires")
    };
    let Supplied { secret, key, .. } = supplied;
    let message = format!(
        "a certificate in {key} of Secret {secret} {verb} at {expires:.0}, and only you can renew it: {effect}"
    );
    let impact = (expiry.all_expire < wall).then_some(impact);
    (Event::new(reason, message), impact)
}
