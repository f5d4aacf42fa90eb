//! The calls of the lease service, and expiry.

use etcd_client::{LeaseGrantOptions, LeaseTimeToLiveOptions, PutOptions, WatchFilterType};
use futures::future::try_join_all;
use standby_e2e::error::Result;

use super::watches::{open, prefix, receive};
use super::{CALLS, Site, count, each, each_of, expect, fill, key, put, signed};

const TTL: i64 = 3_600;
/// The shortest TTL that both servers grant.
const TTL_MIN: i64 = 2;

pub(super) async fn run(site: &Site<'_>) -> Result<()> {
    many_leases(site).await?;
    many_keys(site).await?;
    let leases = site.scaled(500);
    site.once("grant-and-expire", "500 leases with a key", async || {
        let deletions = prefix().with_filters([WatchFilterType::NoPut]);
        let mut stream = open(&site.client, "/expiring/", deletions).await?;
        each(leases, async |at| {
            let lease = site.client().lease_grant(TTL_MIN, None).await?;
            let options = Some(PutOptions::new().with_lease(lease.id()));
            site.kv().put(key("/expiring/", at), "", options).await?;
            Ok(lease.ttl() == TTL_MIN)
        })
        .await?;
        receive(&mut stream, leases).await
    })
    .await;
    Ok(())
}

async fn many_leases(site: &Site<'_>) -> Result<()> {
    let (leases, work) = (site.scaled(CALLS), "1,000 leases");
    let client = || site.client.lease_client();
    let id = |at| signed(at) + 1;
    let grant = async |at| {
        let options = LeaseGrantOptions::new().with_id(id(at));
        Ok(client().grant(TTL, Some(options)).await?.ttl() == TTL)
    };
    site.step("grant", work, async || each(leases, grant).await)
        .await?;
    let attached = |at| put("/one/", at, Some(PutOptions::new().with_lease(id(at))));
    fill(&site.client, 0..leases, 100, attached).await?;

    let ask = async |at| Ok(client().time_to_live(id(at), None).await?.ttl() > 0);
    site.read("time-to-live", work, async || each(leases, ask).await)
        .await;
    let list = async || expect(client().leases().await?.leases().len(), leases);
    site.read("list", work, list).await;
    let renew = async |at, renewals| -> Result<bool> {
        let (mut requests, mut responses) = client().keep_alive(id(at)).await?;
        let mut renewed = 0;
        for _ in 0..renewals {
            requests.keep_alive().await?;
            let response = responses.message().await?;
            renewed += usize::from(response.is_some_and(|response| response.ttl() == TTL));
        }
        Ok(renewed == renewals)
    };
    let one = async || each_of(1, 1, async |at| renew(at, leases).await).await;
    site.read("keep-alive", "1,000 on one stream", one).await;
    site.read("keep-alive-streams", "300 streams", async || {
        let streams = site.scaled(300);
        let renewed = try_join_all((0..streams).map(|at| renew(at, 3))).await?;
        expect(renewed.into_iter().filter(|all| *all).count(), streams)
    })
    .await;
    let revoke = async |at| Ok(client().revoke(id(at)).await?.header().is_some());
    site.once("revoke", work, async || {
        each(leases, revoke).await?;
        expect(count(&site.client, "/one/").await?, 0)
    })
    .await;
    Ok(())
}

async fn many_keys(site: &Site<'_>) -> Result<()> {
    let (keys, work) = (site.scaled(20_000), "20,000 keys");
    let lease = site.client().lease_grant(TTL, None).await?.id();
    let leased = |at| put("/many/", at, Some(PutOptions::new().with_lease(lease)));
    let attach = async || fill(&site.client, 0..keys, 100, leased).await.map(drop);
    site.step("attach-keys", work, attach).await?;
    site.read("time-to-live-keys", work, async || {
        let options = Some(LeaseTimeToLiveOptions::new().with_keys());
        let lease = site.client().lease_time_to_live(lease, options).await?;
        expect(lease.keys().len(), keys)
    })
    .await;
    site.once("revoke-keys", work, async || {
        site.client().lease_revoke(lease).await?;
        expect(count(&site.client, "/many/").await?, 0)
    })
    .await;
    Ok(())
}
