//! What serves while a `NetworkPolicy` or a Secret is missing, refused, changed or of the last release.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use standby_core::credentials::Credential;
use standby_operator_core::resources::pki::{Authority, Subject};
use standby_operator_core::resources::secret;
use standby_operator_core::spec::validate::{Settings, validate};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::client::{Access, Client, PORT};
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

    // The Secret stays until its successor exists, which a pause prevents.
    resource["spec"]["etcd"]["users"][0]["secret"] = json!({});
    resource["spec"]["etcd"]["users"]
        .as_array_mut()
        .unwrap()
        .pop();
    resource["metadata"]["annotations"] = json!({"standby.dev/paused": "true"});
    world.edit(&resource);
    let has_acted = async |world: &World| world.client("db-user-audit").is_none();
    world.wait_for("the removal", has_acted).await;
    world.advance().await;
    assert!(world.client("shop-etcd").is_some());
    resource["metadata"]["annotations"] = json!({});
    world.edit(&resource);
    let is_renamed = async |world: &World| is_ready(world) && world.client("shop-etcd").is_none();
    world.wait_for("the default name", is_renamed).await;
    for client in [first, world.client("db-user-shop").unwrap()] {
        let access = client.access(world.address(NODES[0])).await.unwrap();
        assert_eq!(access.prefixes, [true, false]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_of_the_last_release_works_until_it_is_replaced() {
    let mut world = World::start(4).await;
    let mut resource = resource();
    resource["metadata"]["uid"] = json!("c0ffee");
    resource["spec"]["etcd"] = json!({"users": [{"name": "shop", "readWrite": ["/jobs/"]}]});
    let typed = serde_json::from_value(resource.clone()).unwrap();
    let cluster = validate(&typed, &Settings::default(), None).unwrap();
    let ca = Authority::new("db", NAMESPACE, Timestamp::now()).unwrap();
    let leaf = |name: &str, subject| {
        let issued = ca.issue(&subject, Timestamp::now()).unwrap();
        json!(secret::leaf(&cluster, name.to_owned(), &issued))
    };
    let [kept, removed] = ["shop", "batch"].map(|user| {
        leaf(
            &format!("db-user-{user}"),
            Subject::User(user, Credential::default()),
        )
    });
    let mut operator = leaf("db-operator-tls", Subject::Operator);
    operator["metadata"]["annotations"]["standby.dev/users"] = json!("shop");
    let released = [
        json!(secret::authority(&cluster, &ca)),
        operator,
        kept.clone(),
    ];
    for secret in released.clone() {
        world.api.store("secrets", secret);
    }
    let [kept, removed] = [kept, removed].map(|secret| Client::new(secret).unwrap());
    let users = resource["spec"]["etcd"]["users"].as_array_mut().unwrap();
    users.push(json!({"name": "batch", "readWrite": ["/jobs/"]}));
    world.edit(&resource);
    world.wait_for("Ready", async |world| is_ready(world)).await;
    let primary = world.address(world.status()["primary"].as_str().unwrap());
    assert!(world.client("db-user-shop").unwrap() == kept);
    assert_eq!(kept.access(primary).await.unwrap().prefixes, [true, false]);
    assert!(removed.access(primary).await.unwrap().is_refused());

    resource["spec"]["etcd"]["users"][0]["certificateVersion"] = json!(2);
    world.edit(&resource);
    let is_refused = async |_: &World| kept.access(primary).await.is_some_and(Access::is_refused);
    world.wait_for("the withdrawal", is_refused).await;
    world.wait_for("Ready", async |world| is_ready(world)).await;

    // A backup tool restores the objects as they were before the upgrade, on the same volumes.
    resource["metadata"]["uid"].take();
    resource["spec"]["etcd"]["users"][0]["certificateVersion"].take();
    world.delete_cluster().await;
    for mut secret in released {
        secret["metadata"]["ownerReferences"].take();
        world.api.store("secrets", secret);
    }
    world.create_cluster(&resource);
    world.wait_for("Ready", async |world| is_ready(world)).await;
    assert!(kept.access(primary).await.unwrap().is_refused());
}
