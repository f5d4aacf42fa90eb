//! Sites with CAs of their own: their certificates, a site switchover, and a forced promotion.

use std::sync::Arc;

use standby_control::v1::{self, FeedFailure, FeedSourceKind as Kind};
use standby_core::{Epoch, Loss, View};
use standby_testkit::{Certificates, ClusterSpec, LoopbackCluster, Validity};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{wait_for, wait_source};
use crate::support::{SMALL_SEGMENTS, assert_holds, binary, client, create_all};
use crate::workload::Workload;

for_each_interface!(sites_switch_without_a_resync_and_a_forced_promotion_supersedes);

pub fn spec<W: Workload>(client_tls: &'static [&'static str]) -> ClusterSpec<'static> {
    ClusterSpec {
        interface: W::INTERFACE,
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        client_tls,
        ..ClusterSpec::default()
    }
}

/// A home and a replica site, of one node each.
async fn two_sites<W: Workload>(client_tls: &'static [&'static str]) -> [LoopbackCluster; 2] {
    let home = LoopbackCluster::start_with(binary(), spec::<W>(client_tls)).await;
    let remote = LoopbackCluster::start_replica_site(binary(), spec::<W>(client_tls)).await;
    [home, remote].map(|site| site.expect("start the site"))
}

fn ca(site: &LoopbackCluster) -> &Certificates {
    site.require_certificates().expect("the site uses TLS")
}

/// Gives `holder` a credential for the site `name`, issued by `home`.
fn issue(home: &LoopbackCluster, holder: &LoopbackCluster, name: &str, validity: Validity) {
    let dir = holder.node(0).site_dir();
    let issued = ca(home).for_site(name, &dir, validity);
    issued.expect("issue a credential");
}

/// Makes `site` list the site `listed`, and both subscribe and announce to `other`.
async fn configure(site: &mut LoopbackCluster, listed: &str, other: &LoopbackCluster) {
    let endpoint = other.feed_source(0, Kind::Remote);
    let config = v1::FeedConfig {
        sources: vec![endpoint.clone()],
        sites: vec![v1::FeedSite {
            name: listed.to_owned(),
            may_take_over: true,
        }],
        announce_to: vec![endpoint],
        ..v1::FeedConfig::default()
    };
    site.set_feed(0, Some(config)).await.expect("push");
}

async fn wait_failure(site: &LoopbackCluster, failure: FeedFailure, text: &str) {
    let matches = |feed: &v1::Subscription| feed.failure_message.contains(text);
    wait_for(site, 0, |feed| feed.failure() == failure && matches(feed)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn site_certificate_opens_the_feed_only_while_it_is_valid_and_listed() {
    let [mut home, mut remote] = two_sites::<etcd_client::Client>(&["disabled"]).await;
    configure(&mut home, "b", &remote).await;
    configure(&mut remote, "a", &home).await;
    wait_failure(&remote, FeedFailure::NoCredential, "--site-dir").await;
    issue(&remote, &remote, "b", Validity::Current);
    wait_failure(&remote, FeedFailure::CertificateRejected, "ca.crt").await;
    // The right CA to trust, with a certificate that it did not issue.
    let ca_file = remote.node(0).site_dir().join("ca.crt");
    std::fs::write(ca_file, ca(&home).feed_ca()).expect("write the file");
    wait_failure(&remote, FeedFailure::CertificateRejected, "it rejected").await;
    issue(&home, &remote, "b", Validity::Expired);
    wait_failure(&remote, FeedFailure::CertificateExpired, "expired").await;

    issue(&home, &remote, "b", Validity::Current);
    let current = wait_for(&remote, 0, |feed| feed.readable && feed.attached).await;
    let feed = home.fresh_report(0).await.expect("a report").feed;
    let subscriber = &feed.expect("a feed").subscribers[0];
    assert_eq!(subscriber.site, "b");
    assert!(current.certificate_expires_unix > 0);
    assert_eq!(
        subscriber.certificate_expires_unix,
        current.certificate_expires_unix
    );

    configure(&mut home, "c", &remote).await;
    wait_failure(&remote, FeedFailure::SiteNotListed, "site b").await;
    wait_for(&remote, 0, |feed| feed.readable).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn site_certificate_opens_no_other_port() {
    let spec = spec::<etcd_client::Client>(&["mutual"]);
    let home = LoopbackCluster::start_with(binary(), spec).await;
    let mut home = home.expect("start the cluster");
    let open = Some(v1::FeedConfig::default());
    home.set_feed(0, open).await.expect("push");
    let listens = |report: &v1::Report| report.feed.as_ref().is_some_and(|feed| feed.listening);
    home.wait(0, "the feed port", listens).await.expect("open");
    let config = ca(&home).site_as_client("b").expect("issue a credential");
    let node = home.node(0);
    // The feed port, too, refuses a site that asks for a node's name.
    for address in [
        node.peer_address(),
        node.control_address(),
        node.client_address(),
        node.feed_address(),
    ] {
        let stream = TcpStream::connect(&address).await.expect("connect");
        let name = "node-0".try_into().expect("a valid DNS name");
        let connected = TlsConnector::from(Arc::clone(&config)).connect(name, stream);
        let mut stream = connected.await.expect("the node's certificate is trusted");
        stream.flush().await.expect("the handshake is sent");
        let refusal = stream.read_u8().await.expect_err("no data").to_string();
        assert!(refusal.contains("UnknownCA"), "{address}: {refusal}");
    }
}

/// Kills the site's node, and starts it as a candidate or as never promoted.
async fn restart_as(site: &mut LoopbackCluster, never_promoted: bool) {
    site.kill(0).expect("the node is running");
    site.node_mut(0).set_never_promoted(never_promoted);
    site.forget_view();
    site.start_node(0).await.expect("restart");
}

async fn promote(site: &mut LoopbackCluster, cluster: &View, epoch: Epoch, loss: Option<Loss>) {
    restart_as(site, false).await;
    let node = site.id(0).await.expect("a node ID");
    let view = View {
        epoch,
        loss,
        ..View::first(cluster.cluster_id.clone(), node)
    };
    site.record_site_promotion(view).await.expect("push");
    site.go_alone(0).await.expect("the node leads");
    site.wait_serving(0).await.expect("the node serves");
}

async fn catch_up(site: &LoopbackCluster, home: &LoopbackCluster) {
    let commit = home.fresh_report(0).await.expect("a report").commit_index;
    let applied = site.wait(0, "all entries", |report| report.applied_index >= commit);
    applied.await.expect("the site catches up");
}

async fn sites_switch_without_a_resync_and_a_forced_promotion_supersedes<W: Workload>() {
    let [mut a, mut b] = two_sites::<W>(&["disabled"]).await;
    issue(&a, &b, "b", Validity::Current);
    issue(&b, &a, "a", Validity::Current);
    configure(&mut a, "b", &b).await;
    configure(&mut b, "a", &a).await;
    create_all(&mut client::<W>(&a, 0).await, 0..3).await;
    a.step_down(0).await.expect("the home drains");
    catch_up(&b, &a).await;

    // The closing view's opening entry stays uncommitted in the old home's log.
    let closing = a
        .view()
        .expect("a view")
        .promote(a.id(0).await.expect("an ID"));
    a.record(closing.clone(), &[]).await.expect("record");
    let opened = a.wait(0, "the entry", |report| {
        report.durable_index > report.commit_index
    });
    opened.await.expect("the closing epoch is opened");
    let volume = a.id(0).await.expect("a node ID");
    restart_as(&mut a, true).await;
    promote(&mut b, &closing, closing.epoch.next(), None).await;
    create_all(&mut client::<W>(&b, 0).await, 3..6).await;
    wait_source(&a, 0, "node-0").await;
    catch_up(&a, &b).await;
    assert_holds::<W>(&a, 0, 6).await;
    assert_eq!(a.id(0).await.expect("a node ID"), volume);
    assert!(!a.node(0).log().contains("Resyncing"));

    // Site b acknowledges a write that site a never gets.
    a.set_feed(0, None).await.expect("push");
    wait_for(&a, 0, |feed| feed.source.is_empty()).await;
    create_all(&mut client::<W>(&b, 0).await, 6..7).await;
    let epoch = Epoch((1 << 32) + (1 << 24));
    let total = 1 << 36;
    promote(&mut a, &closing, epoch, Some(Loss { epoch, total })).await;
    configure(&mut a, "b", &b).await;
    let superseded = |report: &v1::Report| report.feed.clone()?.superseded_by;
    let report = b.wait(0, "an announcement", |report| superseded(report).is_some());
    let by = superseded(&report.await.expect("site a announces")).expect("a site");
    assert_eq!(
        (&*by.site, by.epoch, by.may_take_over),
        ("a", epoch.0, true)
    );
    // No operator has reacted to the report.
    let stopped = b.wait(0, "a step-down", |report| {
        report.role() == v1::Role::SteppedDown
    });
    stopped.await.expect("site b accepts no more writes");

    restart_as(&mut b, true).await;
    wait_failure(&b, FeedFailure::Diverged, "left untouched").await;
    // As a candidate again, it still has the write that was lost.
    let above = Epoch(epoch.0 << 1);
    promote(&mut b, &closing, above, None).await;
    assert_holds::<W>(&b, 0, 7).await;
    assert_holds::<W>(&a, 0, 6).await;
}
