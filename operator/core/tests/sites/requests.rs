//! Wrong requests and broken links are named, and change nothing.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use standby_api::OrderOutcome;
use standby_api::reasons::{EventReason, SiteReason};
use standby_api::site::{SiteRole, Token};
use standby_core::ClusterId;
use standby_operator_core::limits::LATE_SECRET_MS;
use standby_operator_core::model::FeedReport;

use super::World;
use crate::simulation::Sim;

fn assert_refused(site: &Sim, request: &str, expected: &str) {
    let (outcome, reason) = site.outcome(request);
    assert_eq!(outcome, OrderOutcome::Refused, "{reason}");
    assert!(reason.contains(expected), "{reason}");
}

/// Changes what the nodes report, and reconciles once.
fn report(site: &mut Sim, change: impl Fn(&mut FeedReport)) {
    for name in site.running_nodes() {
        change(&mut site.process_mut(&name).feed);
    }
    site.reconcile();
}

#[test]
fn a_demotion_needs_a_listed_and_connected_site() {
    let mut world = World::new();
    world.a.demote("c");
    world.settle();
    assert_refused(&world.a, "demote", "does not list c");
    world.linked = false;
    world.step();
    world.a.demote("b");
    world.settle();
    assert_refused(&world.a, "demote", "not connected");
    assert_eq!(world.a.condition("Available"), "True/AcceptsWrites");
}

#[test]
fn a_token_promotes_only_its_site_of_its_cluster() {
    let mut world = World::new();
    world.a.demote("b");
    world.settle();
    let token: Token = world.a.token().parse().expect("a token");
    let cluster_id = ClusterId("other".into());
    let site = "c".to_owned();
    for (wrong, expected) in [
        (
            Token {
                cluster_id,
                ..token.clone()
            }
            .to_string(),
            "of cluster other",
        ),
        (
            Token {
                site,
                ..token.clone()
            }
            .to_string(),
            "only site c",
        ),
        (token.to_string().replace(":b:", ":c:"), "checksum"),
        ("please".to_owned(), "not a promotion token"),
    ] {
        world.b.request("promote-site", &wrong);
        world.step();
        assert_refused(&world.b, "promote-site", expected);
    }
    // The demoted site cannot know that `b` has not used it.
    world.a.request("promote-site", &token.to_string());
    world.settle();
    assert_refused(&world.a, "promote-site", "only site b");
    assert!(world.b.view.is_none() && world.a.site().role == SiteRole::Replica);
}

#[test]
fn a_demotion_can_be_undone_by_force() {
    let mut world = World::new();
    world.a.demote("b");
    world.settle();
    world.a.force();
    world.settle();
    assert_eq!(world.a.condition("Ready"), "True/ClusterIsReady");
    assert!(world.a.has(&world.acknowledged) && world.b.has(&world.acknowledged));
}

#[test]
fn a_forced_promotion_names_the_cluster_and_its_epoch() {
    let mut world = World::new();
    let epoch = world.b.site().epoch.expect("an epoch");
    let approval =
        |cluster, epoch| json!({"cluster": cluster, "epoch": epoch, "by": "a", "why": "b"});
    for (wrong, expected) in [
        (approval("bank/db", epoch), "cluster must be"),
        (approval("shop/db", epoch + 1), "epoch must be"),
        (json!(true), "it must be JSON"),
    ] {
        world.b.request("force-promote-site", &wrong.to_string());
        world.step();
        assert_refused(&world.b, "force-promote-site", expected);
    }
    world.b.request(
        "force-promote-site",
        &approval("shop/db", epoch - 1).to_string(),
    );
    world.step();
    assert_eq!(world.b.outcome("force-promote-site").0, OrderOutcome::Void);
    assert!(world.b.view.is_none());
}

#[test]
fn no_volume_is_discarded_unless_one_has_diverged() {
    let mut world = World::new();
    let volume = world.b.id("db-1").expect("a volume");
    world.b.request("discard-volumes", &volume.to_string());
    world.settle();
    assert_refused(&world.b, "discard-volumes", "no volume has diverged");
    assert_eq!(world.b.pvc_deletions.len(), 0);
}

#[test]
fn every_failure_of_the_feed_is_named_and_costs_no_volume() {
    let mut world = World::new();
    for (failure, reason) in [
        (SiteReason::SecretMissing, "SecretMissing"),
        (SiteReason::CertificateRejected, "CertificateRejected"),
        (SiteReason::CertificateExpired, "CertificateExpired"),
        (SiteReason::SiteNotListed, "SiteNotListed"),
        (SiteReason::ForeignFeed, "ForeignFeed"),
        (SiteReason::NewerFormat, "NewerFormat"),
        (SiteReason::Diverged, "Diverged"),
    ] {
        // Longer than `failover.replaceAfterMs`.
        for _ in 0..50 {
            report(&mut world.b, |report| {
                let feed = report.subscription.as_mut().expect("a subscriber");
                (feed.failure, feed.attached) = (Some(failure), false);
            });
        }
        assert_eq!(world.b.condition("Replicating"), format!("False/{reason}"));
        assert_eq!(world.b.condition("Stalled"), "True/SiteLinkBroken");
        assert_eq!(world.b.pvc_deletions.len(), 0);
    }
}

#[test]
fn a_new_replica_cluster_waits_for_its_secret() {
    let mut world = World::new();
    let created = Time(world.b.operator.moment().wall);
    world.b.resource.metadata.creation_timestamp = Some(created);
    for (millis, condition) in [(0, "Reconciling"), (LATE_SECRET_MS, "Stalled")] {
        world.b.advance(millis);
        for _ in 0..5 {
            report(&mut world.b, |report| {
                let feed = report.subscription.as_mut().expect("a subscriber");
                (feed.failure, feed.attached) = (Some(SiteReason::SecretMissing), false);
            });
        }
        assert_eq!(world.b.condition(condition), "True/SiteLinkBroken");
    }
}

#[test]
fn unlisting_a_site_revokes_its_access() {
    let mut world = World::new();
    world.a.set_field("feed", json!({}));
    world.settle();
    assert_eq!(world.b.condition("Replicating"), "False/SiteNotListed");
}

#[test]
fn both_sites_warn_before_the_certificate_in_use_expires() {
    let mut world = World::new();
    for (days, warns) in [(91, false), (89, true)] {
        let expires = Some(Timestamp::UNIX_EPOCH + SignedDuration::from_hours(24 * days));
        for (site, kind) in [
            (&mut world.a, "SitesConnected"),
            (&mut world.b, "Replicating"),
        ] {
            report(site, |feed| {
                feed.sites
                    .iter_mut()
                    .for_each(|subscriber| subscriber.certificate_expires = expires);
                feed.subscription
                    .iter_mut()
                    .for_each(|subscription| subscription.certificate_expires = expires);
            });
            let mut reasons = site.events.iter().map(|event| event.reason);
            assert_eq!(
                reasons.any(|reason| reason == EventReason::SiteCertificateExpiring),
                warns
            );
            assert_eq!(site.condition(kind) == "True/CertificateExpiring", warns);
        }
    }
}
