//! Three members of real etcd with mutual TLS, one on each host.

use etcd_client::{Client, GetOptions, KeyValue};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::etcd::{self, Member};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::application::Application;
use standby_e2e::programs::build_etcd;
use standby_e2e::progress::Progress;
use standby_testkit::Ca;
use standby_workload::{Target, Tls, revision};

use crate::runner::TestEnv;

/// The Secret with the members' certificate, which is also a client's.
pub const SECRET: &str = "etcd";
/// The names by which the application knows the members.
pub const NAMES: [&str; 3] = ["etcd-0", "etcd-1", "etcd-2"];

pub struct Source {
    members: [Member; 3],
    pub tls: Tls,
    /// A client of the members. Its directory also holds their data.
    pub application: Application,
}

impl Source {
    pub async fn create(env: &TestEnv) -> Result<Self> {
        let layout = env.cluster.layout;
        let programs = build_etcd(&Progress::new())?;
        let addresses = HOSTS.map(|host| layout.host_address(host));
        let names = [NAMES, addresses.each_ref().map(String::as_str)].concat();
        let ca = Ca::new("etcd CA");
        let (certificate, key) = ca.issue(1, "etcd", &names);
        let tls = Tls {
            authority: ca.own.0,
            certificate,
            key,
            server_name: NAMES[0].to_owned(),
        };
        store_secret(env, SECRET, &tls).await?;
        let hosts: Vec<_> = NAMES.map(String::from).into_iter().zip(addresses).collect();
        let application = Application::with_names(&tls, &hosts)?;
        let directory = application.directory();
        let mut source = Self {
            members: HOSTS.map(|host| {
                etcd::on_host(&programs, directory, layout, host, directory, directory)
            }),
            tls,
            application,
        };
        source.start().await?;
        Ok(source)
    }

    pub async fn start(&mut self) -> Result<()> {
        self.members.iter_mut().try_for_each(Member::start)?;
        for member in &self.members {
            revision(&self.target_of(member)).await?;
        }
        Ok(())
    }

    pub async fn kill(&mut self) -> Result<()> {
        let killed = self.members.iter_mut().map(Member::kill);
        futures::future::try_join_all(killed).await.map(drop)
    }

    /// A `spec.bootstrap.etcd`.
    pub fn spec(&self, follow: bool) -> Value {
        json!({
            "endpoints": self.members.each_ref().map(|member| &member.url),
            "credentialsSecret": {"name": SECRET},
            "follow": follow,
            "revisions": "Keep",
        })
    }

    fn target_of(&self, member: &Member) -> Target {
        Target {
            endpoints: vec![member.url.clone()],
            tls: Some(self.tls.clone()),
        }
    }

    pub async fn client(&self) -> Result<Client> {
        self.target_of(&self.members[0]).long_timeout_client().await
    }

    pub async fn revision(&self) -> Result<i64> {
        revision(&self.target_of(&self.members[0])).await
    }

    /// Checks that `copy` has the same keys, values and metadata at etcd's current revision.
    pub async fn compare(&self, copy: &mut Client) -> Result<()> {
        fn fields(it: &KeyValue) -> impl PartialEq {
            let numbers = [
                it.create_revision(),
                it.mod_revision(),
                it.version(),
                it.lease(),
            ];
            (it.key(), it.value(), numbers)
        }
        let revision = self.revision().await?;
        let all = Some(GetOptions::new().with_all_keys().with_revision(revision));
        let expected = self.client().await?.get("", all.clone()).await?;
        let found = copy.get("", all).await?;
        let is_equal = expected
            .kvs()
            .iter()
            .map(fields)
            .eq(found.kvs().iter().map(fields));
        let expected = expected.count();
        let found = found.count();
        ensure(is_equal && found > 0, || {
            format!("at revision {revision}, etcd's {expected} keys differ from the copy's {found}")
        })?;
        eprintln!("       {found} keys are equal at revision {revision}");
        Ok(())
    }
}

pub async fn store_secret(env: &TestEnv, name: &str, tls: &Tls) -> Result<()> {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": name, "namespace": env.namespace},
        "stringData": {"ca.crt": tls.authority, "tls.crt": tls.certificate, "tls.key": tls.key},
    });
    env.cluster
        .api
        .apply_text(&secret.to_string())
        .await
        .map(drop)
}

pub async fn wait_until_mirror_is_gone(db: &Database<'_>) -> Result<()> {
    let pods = db.cluster.api.objects::<Pod>(&db.namespace);
    let name = format!("{}-mirror", db.name);
    poll_until(
        "the mirror to be deleted",
        CLUSTER_READY_TIMEOUT,
        async || {
            let pod = pods
                .get_opt(&name)
                .await
                .map_err(|error| error.to_string())?;
            pod.map_or(Ok(()), |_| Err(format!("{name} exists")))
        },
    )
    .await
}
