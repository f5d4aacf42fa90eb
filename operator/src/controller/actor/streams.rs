//! Keeps one stream to each of the cluster's pods, and encodes the commands for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use standby_api::addresses;
use standby_control::{CONTROL_PORT, FEED_PORT, PEER_PORT, v1};
use standby_operator_core::model::NodeFacts;
use standby_operator_core::reconciler::{FeedConfig, NodeCommands, Source, UserList};
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::spec::users::Users;
use standby_operator_core::spec::validate::ValidatedCluster;

use super::Actor;
use crate::nodes::stream::{NodeStream, StreamConfig, Target};

impl Actor {
    /// Keeps one stream to each pod that has an address. A recreated pod gets a new stream, and a changed heartbeat
    /// interval restarts the existing one.
    pub(super) fn sync_streams(
        &mut self,
        cluster: &ValidatedCluster,
        nodes: &BTreeMap<String, NodeFacts>,
    ) {
        self.streams.retain(|name, stream| {
            let target = nodes.get(name).and_then(|facts| target(name, facts));
            target.as_ref() == Some(stream.target())
        });
        let heartbeat = cluster.detection.heartbeat_interval;
        for (name, facts) in nodes {
            let existing = self.streams.get(name);
            if existing.is_some_and(|stream| stream.heartbeat() == heartbeat) {
                continue;
            }
            let Some(target) = target(name, facts) else {
                continue;
            };
            let config = StreamConfig {
                namespace: self.key.namespace.clone(),
                cluster: self.key.name.clone(),
                clock: self.context.clock,
                wake: self.wake.clone(),
                tls: self.tls.subscribe(),
                heartbeat,
                runtime: self.context.heartbeats.clone(),
            };
            let stream = match existing {
                Some(stream) => stream.restarted(config),
                None => NodeStream::start(target, config),
            };
            self.streams.insert(name.clone(), stream);
        }
    }

    /// Hands every stream its commands. A stream sends them only if they changed.
    pub(super) fn command_nodes(&self, commands: &NodeCommands) {
        let cluster = self.cluster();
        for (name, stream) in &self.streams {
            let push = Arc::new(push_view(&cluster, commands, name));
            stream.set_commands(commands.for_node(name, push));
        }
    }
}

fn push_view(cluster: &ValidatedCluster, commands: &NodeCommands, node: &str) -> v1::PushView {
    let port = service::port(cluster, Access::ReadWrite);
    let client_url = |host: &str| {
        cluster
            .profile()
            .url(cluster.pod.tls.client, &host_port(host, port))
    };
    let ha_url = |node: &str| {
        let profile = cluster.profile();
        let host = addresses::node_host_name(&cluster.name, node);
        let address = format!(
            "{host}.{}.svc:{}",
            cluster.namespace, profile.forwarding_port?
        );
        Some(profile.url(cluster.pod.tls.client, &address))
    };
    let peer = |(name, ip): &(String, String)| v1::PeerAddress {
        name: name.clone(),
        peer: host_port(ip, PEER_PORT),
        client_url: client_url(ip),
        ha_url: ha_url(name).unwrap_or_default(),
    };
    let service = service::name(&cluster.name, Access::ReadWrite);
    let (users, users_at_most) = match &commands.users {
        Some(UserList::Exactly(users)) => (Some(user_list(users)), None),
        Some(UserList::AtMost(users)) => (None, Some(user_list(users))),
        None => (None, None),
    };
    v1::PushView {
        view: commands.view_for(node).map(Into::into),
        await_nodes: commands.await_nodes.iter().map(Into::into).collect(),
        previous_primary_stopped: commands.previous_stopped,
        peers: commands.peers.iter().map(peer).collect(),
        client_url: client_url(&format!("{service}.{}.svc", cluster.namespace)),
        level: commands.level,
        hosts_without_relay: commands.hosts_without_relay.clone(),
        followers_replace_relays: commands.followers_replace_relays,
        relays_with_fallback: commands.relays_with_fallback.clone(),
        feed: commands.feed.get(node).map(feed_config),
        users,
        users_at_most,
        credentials: commands.credentials.as_ref().map(Into::into),
        refuses_clients: commands.refuses_clients(cluster, node),
        scrub: Some(v1::ScrubConfig {
            interval_seconds: cluster.scrub.interval_seconds,
            bytes_per_second: cluster.scrub.bytes_per_second,
            requests: commands.scrub_requests.clone(),
            hash_revision: commands.hash_revision,
        }),
    }
}

fn user_list(users: &Users) -> v1::UserList {
    let list = users.list.iter().map(|user| v1::User {
        name: user.name.clone(),
        read: user.read.clone(),
        read_write: user.read_write.clone(),
        is_api_server: user.kube_apiserver_prefix.is_some(),
    });
    v1::UserList {
        id: users.id,
        users: list.collect(),
        has_other_clients: users.has_other_clients,
    }
}

fn feed_config(config: &FeedConfig) -> v1::FeedConfig {
    let source = |source: &Source| {
        let kind = if source.is_member {
            v1::FeedSourceKind::Member
        } else {
            v1::FeedSourceKind::Home
        };
        let address = source.ip.as_ref().map(|ip| host_port(ip, FEED_PORT));
        v1::FeedSource {
            name: source.name.clone(),
            address: address.unwrap_or_default(),
            kind: kind.into(),
        }
    };
    let remote = |endpoint: &String| v1::FeedSource {
        name: endpoint.clone(),
        address: endpoint.clone(),
        kind: v1::FeedSourceKind::Remote.into(),
    };
    let sites = config.sites.iter().map(|site| v1::FeedSite {
        name: site.name.clone(),
        may_take_over: site.may_take_over,
    });
    let local = config.sources.iter().map(source);
    v1::FeedConfig {
        sources: local.chain(config.upstream.iter().map(remote)).collect(),
        sites: sites.collect(),
        announce_to: config.announce_to.iter().map(remote).collect(),
        committed_epoch: config.committed.map_or(0, |last| last.epoch.0),
        committed_index: config.committed.map_or(0, |last| last.index.0),
    }
}

fn target(name: &str, facts: &NodeFacts) -> Option<Target> {
    let pod = facts.pod.as_ref()?;
    Some(Target {
        pod: name.to_owned(),
        uid: pod.uid.clone(),
        address: host_port(pod.ip.as_ref()?, CONTROL_PORT),
    })
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub(super) fn host_port(ip: &str, port: u16) -> String {
    if ip.contains(':') {
        format!("[{ip}]:{port}")
    } else {
        format!("{ip}:{port}")
    }
}

#[cfg(test)]
mod tests;
