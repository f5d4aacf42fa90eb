//! Locks, and elections with observers.

use std::time::Duration;

use etcd_client::{
    CampaignResponse, KeyValue, LeaderKey, LeaseGrantOptions, LockOptions, ObserveStream,
    ProclaimOptions, ResignOptions,
};
use futures::future::try_join_all;
use standby_e2e::error::{Error, Result, ensure};
use tokio::task::JoinSet;

use super::watches::{open, prefix, receive};
use super::{Site, each, each_of, signed};

const NAME: &str = "election";
const CLIENTS: usize = 200;
/// Where every observer hears of every change, their number is fixed, so that the work grows tenfold.
const FEW_OBSERVERS: usize = 10;

type Campaigns = JoinSet<std::result::Result<CampaignResponse, etcd_client::Error>>;

pub(super) async fn run(site: &Site<'_>) -> Result<()> {
    let clients = site.scaled(CLIENTS);
    grant_leases(site).await?;
    for (name, work, in_flight) in [
        ("lock", "200 clients in turn", 1),
        ("lock-contended", "200 clients at once", clients),
    ] {
        let hold = async |at| {
            let options = Some(LockOptions::new().with_lease(lease(at)));
            let lock = site.client().lock(name, options).await?;
            site.client().unlock(lock.key()).await?;
            Ok(lock.key().starts_with(name.as_bytes()))
        };
        let locks = async || each_of(clients, in_flight, hold).await;
        site.once(name, work, locks).await;
    }
    for (name, work, observers) in [
        ("join", "200 candidates", 0),
        ("join-observed", "200 candidates, 200 observers", clients),
    ] {
        election(site, name, work, observers, async |site, _| {
            site.measure(async || join(site).await).await
        })
        .await;
    }
    let few = "200 candidates, 10 observers";
    election(site, "proclaim", few, FEW_OBSERVERS, proclaim).await;
    election(site, "resign", few, FEW_OBSERVERS, resign).await;
    election(site, "leader", "200 calls, 200 candidates", 0, leader).await;
    Ok(())
}

/// A row with a server of its own, because etcd's elections can hang once many campaigns have been
/// canceled at once.
async fn election(
    site: &Site<'_>,
    name: &str,
    work: &str,
    observers: usize,
    measure: impl AsyncFnOnce(&Site<'_>, &mut Election) -> Result<Duration>,
) {
    let measure = async || {
        let site = &site.run.start(&[]).await?;
        grant_leases(site).await?;
        measure(site, &mut Election::start(site, observers).await?).await
    };
    site.run.row(name, work, measure).await;
}

async fn grant_leases(site: &Site<'_>) -> Result<()> {
    each(site.scaled(CLIENTS) + 1, async |at| {
        let options = Some(LeaseGrantOptions::new().with_id(lease(at)));
        Ok(site.client().lease_grant(3_600, options).await?.id() == lease(at))
    })
    .await
}

/// The lease of a client. The first leader is client 0.
fn lease(client: usize) -> i64 {
    signed(client) + 1
}

struct Election {
    leader: LeaderKey,
    observers: Vec<ObserveStream>,
}

fn won(mut campaign: CampaignResponse) -> Result<LeaderKey> {
    (campaign.take_leader()).ok_or_else(|| Error::Unexpected("nobody was elected".to_owned()))
}

impl Election {
    async fn start(site: &Site<'_>, observers: usize) -> Result<Self> {
        let leader = won(site.client().campaign(NAME, "0", lease(0)).await?)?;
        let observe = async |_| site.client().observe(NAME).await;
        let observers = try_join_all((0..observers).map(observe)).await?;
        let mut election = Self { leader, observers };
        election.await_value("0").await?;
        Ok(election)
    }

    /// Waits until every observer has heard of the leader's next value.
    async fn await_value(&mut self, value: &str) -> Result<()> {
        for observer in &mut self.observers {
            let heard = observer
                .message()
                .await?
                .and_then(|mut heard| heard.take_kv());
            let is_right = heard.as_ref().map(KeyValue::value) == Some(value.as_bytes());
            ensure(is_right, || {
                format!("an observer heard {heard:?}, not {value}")
            })?;
        }
        Ok(())
    }
}

/// Lets the clients from 1 campaign, one after the other. They wait as long as the result lives.
async fn join(site: &Site<'_>) -> Result<Campaigns> {
    let mut joined = open(&site.client, NAME, prefix()).await?;
    let mut campaigns = Campaigns::new();
    for at in 1..=site.scaled(CLIENTS) {
        let mut client = site.client.election_client();
        campaigns.spawn(async move { client.campaign(NAME, at.to_string(), lease(at)).await });
        receive(&mut joined, 1).await?;
    }
    Ok(campaigns)
}

async fn proclaim(site: &Site<'_>, election: &mut Election) -> Result<Duration> {
    let _candidates = join(site).await?;
    site.measure(async || {
        for value in (0..site.scaled(CLIENTS)).map(|at| format!("value {at}")) {
            let options = ProclaimOptions::new().with_leader(election.leader.clone());
            site.client().proclaim(&*value, Some(options)).await?;
            election.await_value(&value).await?;
        }
        Ok(())
    })
    .await
}

async fn resign(site: &Site<'_>, election: &mut Election) -> Result<Duration> {
    let mut candidates = join(site).await?;
    site.measure(async || {
        for next in 1..=candidates.len() {
            let options = ResignOptions::new().with_leader(election.leader.clone());
            site.client().resign(Some(options)).await?;
            if let Some(campaign) = candidates.join_next().await {
                election.leader = won(campaign??)?;
            }
            election.await_value(&next.to_string()).await?;
        }
        Ok(())
    })
    .await
}

async fn leader(site: &Site<'_>, _: &mut Election) -> Result<Duration> {
    let _candidates = join(site).await?;
    let ask = async |_| Ok(site.client().leader(NAME).await?.kv().is_some());
    site.measure(async || each(200, ask).await).await
}
