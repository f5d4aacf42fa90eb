//! Velero with its node agent, installed by its own command, and an S3 server for its backups.

use std::path::Path;

use serde_json::{Value, json};
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::{Error, Result};
use standby_e2e::programs::{self, Programs};
use standby_e2e::progress::Progress;
use standby_e2e::s3::{ACCESS_KEY, BUCKET, REGION, S3Server, SECRET_KEY};
use standby_e2e::{command, images};
use tempfile::TempDir;

pub const NAMESPACE: &str = "velero";
const HELPER: &str = "velero-restore-helper";
const PLUGIN: &str = "velero-plugin-for-aws";
/// The node agent needs one path for all kubelets. `/run` is private to each host.
const KUBELET_LINK: &str = "/run/kubelet";

pub struct Velero<'a> {
    cluster: &'a Cluster,
    programs: Programs,
    server: S3Server,
    /// The working and home directory of commands.
    directory: TempDir,
}

impl<'a> Velero<'a> {
    /// Builds the programs unless they are cached, prepares the hosts, and starts the S3 server.
    pub async fn prepare(cluster: &'a Cluster) -> Result<Self> {
        let progress = Progress::new();
        let programs = programs::build_velero(&progress)?;
        let directory = tempfile::tempdir().map_err(Error::file("create", "a directory"))?;
        for name in ["velero", HELPER] {
            let archive = directory.path().join(format!("{name}.tar"));
            images::pack(&programs.path(name), name, images::TAG, &archive)?;
            cluster.load(&[archive]).await?;
        }
        for host in HOSTS.map(|name| cluster.host(name)) {
            let is_off = || Error::Unexpected(format!("{} is powered off", host.node()));
            let init = host.init().ok_or_else(is_off)?.to_string();
            let kubelet = host.directory().join("kubelet");
            let kubelet = kubelet.to_string_lossy();
            let link = ["-t", &init, "-m", "ln", "-sfn", &kubelet, KUBELET_LINK];
            command::run("nsenter", &link).await?;
        }
        let address = cluster.layout.control_address();
        let address = address.parse().expect("the layout has valid addresses");
        Ok(Self {
            server: S3Server::start(address, &progress).await?,
            cluster,
            programs,
            directory,
        })
    }

    /// Installs Velero, and waits until it can use the bucket.
    pub async fn install(&self) -> Result<()> {
        let keys = format!(
            "[default]\naws_access_key_id={ACCESS_KEY}\naws_secret_access_key={SECRET_KEY}\n"
        );
        self.save("keys", &keys)?;
        let tag = images::TAG;
        let render = format!(
            "velero install --dry-run -o json --image=velero:{tag} --secret-file=keys \
             --no-default-backup-location --use-volume-snapshots=false \
             --use-node-agent --kubelet-root-dir={KUBELET_LINK}"
        );
        let mut list: Value = serde_json::from_str(&self.shell(&render).await?)?;
        for object in list["items"].as_array_mut().into_iter().flatten() {
            if object["kind"] == "Deployment" || object["kind"] == "DaemonSet" {
                let pod = &mut object["spec"]["template"]["spec"];
                adapt(pod, &self.programs.path(PLUGIN));
            }
        }
        self.save("velero.json", &list.to_string())?;
        let endpoint = self.server.endpoint();
        let install = format!(
            "velero install --crds-only
            kubectl apply --server-side --force-conflicts -f velero.json
            kubectl create configmap helper --from-literal=image=docker.io/library/{HELPER}:{tag}
            kubectl label configmap helper velero.io/plugin-config= \
                velero.io/pod-volume-restore=RestoreItemAction
            velero backup-location create default --default --provider=aws --bucket={BUCKET} \
                --config=region={REGION},s3ForcePathStyle=true,s3Url={endpoint}
            kubectl rollout status daemonset/node-agent --timeout=2m
            kubectl wait backupstoragelocation/default --timeout=2m \
                --for='jsonpath={{.status.phase}}=Available'"
        );
        self.shell(&install).await.map(drop)
    }

    pub async fn uninstall(&self) -> Result<()> {
        self.shell("velero uninstall --force").await.map(drop)
    }

    /// Writes a file into the directory in which commands run.
    pub fn save(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.path().join(name);
        std::fs::write(&path, text).map_err(Error::file("write", &path))
    }

    /// Runs commands that may use `velero`, and `kubectl` in Velero's namespace.
    pub async fn shell(&self, commands: &str) -> Result<String> {
        let script = format!(
            "cd '{}'\nexport HOME=\"$PWD\" PATH='{}':\"$PATH\"\n{commands}",
            self.directory.path().display(),
            self.programs.directory_of("velero").display(),
        );
        self.cluster.api.shell(NAMESPACE, &script).await
    }

    /// Velero's own account of its backups and restores, and its pods' logs.
    pub async fn diagnostics(&self) -> String {
        let describe = "velero backup describe --details; velero restore describe --details";
        let described = self.shell(describe).await;
        let described = described.unwrap_or_else(|error| error.to_string());
        described + &self.cluster.api.diagnostics(NAMESPACE).await
    }
}

/// Adapts a pod to an image that has only the binary, and keeps it from asking a cloud's metadata
/// service. The pods that move the data inherit these settings.
fn adapt(pod: &mut Value, plugin: &Path) {
    fn push(list: &mut Value, item: Value) {
        list.as_array_mut().expect("Velero sets it").push(item);
    }
    let volume = json!({"name": "plugin", "hostPath": {"path": plugin, "type": "File"}});
    push(&mut pod["volumes"], volume);
    let container = &mut pod["containers"][0];
    let mount =
        json!({"name": "plugin", "mountPath": format!("/plugins/{PLUGIN}"), "readOnly": true});
    push(&mut container["volumeMounts"], mount);
    for (name, value) in [
        ("HOME", "/scratch"),
        ("TMPDIR", "/scratch"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ] {
        push(&mut container["env"], json!({"name": name, "value": value}));
    }
}
