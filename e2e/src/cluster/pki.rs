//! Generates the certificates, keys and kubeconfigs of a local cluster. They are discarded with the
//! cluster.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
};
use serde_json::json;
use standby_testkit::Ca;

use super::layout::{HOSTS, Layout};
use crate::error::{Error, Result};

/// A certificate authority.
struct Authority(Ca);

/// The subject and SANs of a certificate.
struct Subject<'a> {
    file: &'a str,
    name: &'a str,
    organization: Option<&'a str>,
    addresses: Vec<String>,
}

/// Generates all credentials of the cluster.
pub fn create(layout: Layout) -> Result<()> {
    let directory = layout.pki();
    std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
    let kube = Authority::new(&directory, "kube")?;
    let etcd = Authority::new(&directory, "etcd")?;
    let front = Authority::new(&directory, "front")?;

    let control = layout.control_address();
    let members = HOSTS.map(|host| layout.host_address(host));
    etcd.issue(
        &directory,
        &Subject::new("etcd", "etcd")
            .at([control.clone()])
            .at(members.clone()),
    )?;
    etcd.issue(&directory, &Subject::new("etcd-client", "kube-apiserver"))?;
    front.issue(
        &directory,
        &Subject::new("front-client", "front-proxy-client"),
    )?;
    let names = [
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
    ];
    let addresses = names.map(String::from).into_iter().chain([
        control,
        layout.api_service_address(),
        "127.0.0.1".to_owned(),
    ]);
    kube.issue(
        &directory,
        &Subject::new("apiserver", "kube-apiserver")
            .at(addresses)
            .at(members),
    )?;
    let masters = "system:masters";
    kube.issue(
        &directory,
        &Subject::new("kubelet-client", "kube-apiserver").of(masters),
    )?;
    for (file, name, organization) in [
        ("admin", "admin", Some(masters)),
        ("netpol", "network-policies", Some(masters)),
        ("provisioner", "volume-provisioner", Some(masters)),
        (
            "kube-controller-manager",
            "system:kube-controller-manager",
            None,
        ),
        ("kube-scheduler", "system:kube-scheduler", None),
        ("kube-proxy", "system:kube-proxy", None),
    ] {
        kube.issue(
            &directory,
            &Subject {
                organization,
                ..Subject::new(file, name)
            },
        )?;
        kubeconfig(layout, file)?;
    }
    for host in HOSTS {
        let node = layout.node_name(host);
        let name = format!("system:node:{node}");
        let addresses = [vec![node.clone()], layout.host_addresses(host)].concat();
        kube.issue(
            &directory,
            &Subject::new(&node, &name).of("system:nodes").at(addresses),
        )?;
        kubeconfig(layout, &node)?;
    }
    create_service_account_keys(&directory)?;
    let admin = directory.join("admin.kubeconfig");
    std::fs::copy(&admin, layout.kubeconfig()).map_err(Error::file("copy", &admin))?;
    Ok(())
}

/// Generates the key pair that signs service account tokens.
fn create_service_account_keys(directory: &Path) -> Result<()> {
    let accounts = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    write(&directory.join("accounts.key"), &accounts.serialize_pem())?;
    write(&directory.join("accounts.pub"), &accounts.public_key_pem())
}

impl<'a> Subject<'a> {
    fn new(file: &'a str, name: &'a str) -> Self {
        Self {
            file,
            name,
            organization: None,
            addresses: Vec::new(),
        }
    }

    fn of(mut self, organization: &'a str) -> Self {
        self.organization = Some(organization);
        self
    }

    fn at(mut self, addresses: impl IntoIterator<Item = String>) -> Self {
        self.addresses.extend(addresses);
        self
    }
}

impl Authority {
    fn new(directory: &Path, name: &str) -> Result<Self> {
        let ca = Ca::new(&format!("standby local {name}"));
        write(&directory.join(format!("ca-{name}.crt")), &ca.own.0)?;
        Ok(Self(ca))
    }

    fn issue(&self, directory: &Path, subject: &Subject<'_>) -> Result<()> {
        let mut params = CertificateParams::new(subject.addresses.clone())?;
        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, subject.name);
        if let Some(organization) = subject.organization {
            name.push(DnType::OrganizationName, organization);
        }
        params.distinguished_name = name;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let (certificate, key) =
            (self.0.sign(&params)).map_err(|error| Error::Unexpected(error.to_string()))?;
        let file = subject.file;
        write(&directory.join(format!("{file}.crt")), &certificate)?;
        write(&directory.join(format!("{file}.key")), &key)
    }
}

/// Writes a self-contained kubeconfig for the certificate `<file>.crt`.
fn kubeconfig(layout: Layout, file: &str) -> Result<()> {
    let directory = layout.pki();
    let data = |name: String| -> Result<String> {
        let path = directory.join(name);
        std::fs::read(&path)
            .map(|bytes| STANDARD.encode(bytes))
            .map_err(Error::file("read", path))
    };
    let name = format!("standby-{}", layout.number());
    let document = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": name,
        "clusters": [{"name": name, "cluster": {
            "server": layout.api_url(),
            "certificate-authority-data": data("ca-kube.crt".to_owned())?,
        }}],
        "users": [{"name": file, "user": {
            "client-certificate-data": data(format!("{file}.crt"))?,
            "client-key-data": data(format!("{file}.key"))?,
        }}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": file}}],
    });
    write(
        &directory.join(format!("{file}.kubeconfig")),
        &serde_yaml::to_string(&document)?,
    )
}

/// Writes a file that only its owner may read.
fn write(path: &Path, text: &str) -> Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(Error::file("write", path))
}
