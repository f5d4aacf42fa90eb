//! What serves while a `NetworkPolicy` or a Secret is missing, refused or changed.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::client::PORT;
use super::world::{NAMESPACE, NODES, World, resource};
use crate::has_condition;

const POLICIES: &str = "networkpolicies";

/// How many nodes answer a client without credentials.
async fn serving(world: &World) -> usize {
    let mut count = 0;
    for node in NODES {
        let answer = async {
            let mut socket = TcpStream::connect((world.address(node), PORT)).await?;
            socket.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
            socket.read_u8().await
        };
        let answer = timeout(Duration::from_secs(10), answer).await;
        count += usize::from(matches!(answer, Ok(Ok(_))));
    }
    count
}

fn is_ready(world: &World) -> bool {
    world.check_settled().is_ok() && has_condition(&world.status(), "Ready", "ClusterIsReady")
}

fn admitted_label(world: &World) -> Value {
    let policy = world.get(POLICIES, "db");
    policy["spec"]["ingress"][0]["from"][0]["podSelector"]["matchLabels"]["app"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_without_credentials_serves_only_behind_its_policy() {
    let mut world = World::start(2).await;
    let mut resource = resource();
    resource["spec"]["tls"] = json!({"client": "Disabled"});
    let admit = |resource: &mut Value, app: &str| {
        resource["spec"]["networkPolicy"] = json!({"clientsFrom": [{"podLabels": {"app": app}}]});
    };
    admit(&mut resource, "shop");
    world.api.refuse_writes(Some(POLICIES));
    world.edit(&resource);
    let is_stalled =
        async |world: &World| has_condition(&world.status(), "Stalled", "ObjectRefused");
    world.wait_for("the refusal", is_stalled).await;
    assert_eq!(world.api.all("pods"), []);
    world.api.refuse_writes(None);
    world.wait_for("Ready", async |world| is_ready(world)).await;
    assert_eq!(serving(&world).await, NODES.len());

    // A malformed label keeps the old policy. A narrower one applies beside another typo, and while paused.
    admit(&mut resource, "shop/web");
    world.edit(&resource);
    let is_invalid = async |world: &World| has_condition(&world.status(), "Stalled", "Invalid");
    world.wait_for("Invalid", is_invalid).await;
    assert_eq!(admitted_label(&world), "shop");
    resource["spec"]["etcd"] = json!({"quota": "much"});
    for (app, paused) in [("web", "false"), ("cart", "true")] {
        admit(&mut resource, app);
        resource["metadata"]["annotations"] = json!({"standby.dev/paused": paused});
        world.edit(&resource);
        world
            .wait_for(app, async |world| admitted_label(world) == app)
            .await;
    }
    (
        resource["spec"]["etcd"],
        resource["metadata"]["annotations"],
    ) = (json!({}), json!({}));
    world.edit(&resource);
    world.wait_for("Ready", async |world| is_ready(world)).await;

    world.api.refuse_writes(Some(POLICIES));
    (world.api).remove_where(|object| object["kind"] == "NetworkPolicy");
    let is_closed = async |world: &World| {
        has_condition(&world.status(), "Available", "ObjectRefused") && serving(world).await == 0
    };
    world.wait_for("the lockdown", is_closed).await;
    world.api.refuse_writes(None);
    let serves = async |world: &World| is_ready(world) && serving(world).await == NODES.len();
    world.wait_for("its end", serves).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_secret_has_its_own_metadata_and_is_repaired() {
    let mut world = World::start(3).await;
    let mut resource = resource();
    let secret = json!({"name": "shop-etcd", "annotations": {"example.org/copy-to": "web"}});
    resource["spec"]["etcd"] = json!({"users": [
        {"name": "shop", "readWrite": ["/jobs/"], "secret": secret},
        {"name": "audit", "read": ["/"]},
    ]});
    world.edit(&resource);
    world.wait_for("Ready", async |world| is_ready(world)).await;
    let row = json!({"name": "shop", "secretName": "shop-etcd", "secretReady": true, "overlapsWith": ["audit"]});
    assert_eq!(world.status()["users"][0], row);
    let all = world.api.all("secrets");
    let is_marked = |secret: &&std::sync::Arc<Value>| {
        secret["metadata"]["annotations"]["example.org/copy-to"] == "web"
    };
    let marked = all.iter().filter(is_marked);
    let marked = Vec::from_iter(marked.map(|secret| &secret["metadata"]["name"]));
    assert_eq!(marked, ["shop-etcd"]);

    let first = world.client("shop-etcd").unwrap();
    let foreign_key = world.get("secrets", "db-user-audit")["data"]["tls.key"].take();
    (world.api).remove_where(|object| object["metadata"]["name"] == "db-client-tls");
    world.api.edit("secrets", NAMESPACE, "shop-etcd", |secret| {
        secret["data"]["tls.key"] = foreign_key.clone();
    });
    let is_repaired = async |world: &World| {
        world.get("secrets", "shop-etcd")["data"]["tls.key"] != foreign_key
            && world.client("db-client-tls").is_some()
    };
    world.wait_for("the Secrets", is_repaired).await;

    resource["spec"]["etcd"]["users"][0]["secret"] = json!({});
    world.edit(&resource);
    let is_renamed = async |world: &World| is_ready(world) && world.client("shop-etcd").is_none();
    world.wait_for("the default name", is_renamed).await;
    for client in [first, world.client("db-user-shop").unwrap()] {
        let access = client.access(world.address(NODES[0])).await.unwrap();
        assert_eq!(access.prefixes, [true, false]);
    }
}
