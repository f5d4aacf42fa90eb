//! Three members of etcd with default settings, as pods on the three hosts.

use serde_json::{Value, json};
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result};
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::progress::Progress;
use standby_e2e::{images, programs};
use standby_testkit::Certificates;
use standby_workload::{Target, Tls};

use super::Subject;

const NAME: &str = "etcd";

pub async fn load_image(cluster: &Cluster, progress: &Progress) -> Result<()> {
    let archive = cluster.layout.directory().join("etcd.tar");
    images::pack(
        &programs::build_etcd(progress)?.path(NAME),
        NAME,
        images::TAG,
        &archive,
    )?;
    cluster.load(&[archive]).await
}

pub(super) async fn start(cluster: &Cluster, namespace: &str) -> Result<Subject> {
    let tls = credentials().map_err(|error| Error::Unexpected(format!("{error:#}")))?;
    let object = |kind, name: &str, field: &str, value: Value| {
        let metadata = json!({"name": name, "namespace": namespace, "labels": {"member": name}});
        json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, field: value})
    };
    let names = HOSTS.map(|host| cluster.layout.node_name(host));
    let files = json!({"ca.crt": tls.authority, "tls.crt": tls.certificate, "tls.key": tls.key});
    let mut items = vec![object("Secret", NAME, "stringData", files)];
    for name in &names {
        let pvc = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let service = json!({"selector": {"member": name}, "ports": [{"port": 2380}]});
        items.push(object("PersistentVolumeClaim", name, "spec", pvc));
        items.push(object("Service", name, "spec", service));
        items.push(object("Pod", name, "spec", pod(name, &names)));
    }
    cluster
        .api
        .apply_text(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
        .await?;
    let find = async || {
        let mut leader = None;
        let mut followers = Vec::new();
        for name in &names {
            let pod = cluster.api.objects(namespace).get(name).await?;
            let target = Target {
                endpoints: vec![format!("https://{}:2379", pod_address(&pod)?)],
                tls: Some(tls.clone()),
            };
            let mut client = target.quick_client().await?;
            client.get("any", None).await?;
            let status = client.status().await?;
            if status
                .header()
                .is_some_and(|header| header.member_id() == status.leader())
            {
                leader = Some((target, pod));
            } else {
                followers.push(pod);
            }
        }
        let found = leader.map(|(target, primary)| Subject {
            target,
            primary,
            followers,
        });
        found.ok_or_else(|| Error::Unexpected("there is no leader".to_owned()))
    };
    poll_until(
        "three healthy members of etcd",
        CLUSTER_READY_TIMEOUT,
        async || Box::pin(find()).await.map_err(|error| error.to_string()),
    )
    .await
}

/// One certificate for the members and the client.
fn credentials() -> anyhow::Result<Tls> {
    let certificates = Certificates::make()?;
    let directory = certificates.for_node(NAME)?;
    let read = |name| std::fs::read_to_string(directory.join(name));
    Ok(Tls {
        authority: read("ca.crt")?,
        certificate: read("tls.crt")?,
        key: read("tls.key")?,
        server_name: NAME.to_owned(),
    })
}

/// The member that is named after its host.
fn pod(name: &str, members: &[String; 3]) -> Value {
    let peers = members
        .each_ref()
        .map(|member| format!("{member}=https://{member}:2380"))
        .join(",");
    let arguments = format!(
        "--name={name} --data-dir=/data/etcd --log-level=warn --initial-cluster={peers} \
         --listen-peer-urls=https://0.0.0.0:2380 --initial-advertise-peer-urls=https://{name}:2380 \
         --listen-client-urls=https://0.0.0.0:2379 --advertise-client-urls=https://{name}:2379 \
         --peer-auto-tls --client-cert-auth --trusted-ca-file=/tls/ca.crt --cert-file=/tls/tls.crt \
         --key-file=/tls/tls.key"
    );
    json!({
        "nodeSelector": {"kubernetes.io/hostname": name},
        "securityContext": {"runAsUser": 0},
        "terminationGracePeriodSeconds": 1,
        "containers": [{
            "name": NODE_CONTAINER, "image": format!("{NAME}:{}", images::TAG), "imagePullPolicy": "Never",
            "args": arguments.split(' ').collect::<Vec<_>>(),
            "resources": {"requests": {"cpu": "100m"}},
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "tls", "mountPath": "/tls"}],
        }],
        "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": name}},
            {"name": "tls", "secret": {"secretName": NAME}},
        ],
    })
}
