//! The image `busybox`, made from Debian's `busybox-static`. It has only `/bin/sh`, which finds its
//! commands without symlinks.

use standby_e2e::cluster::Cluster;
use standby_e2e::error::{Error, Result};
use standby_e2e::progress::Progress;
use standby_e2e::{images, programs};

/// Loads the image on every host.
pub async fn load(cluster: &Cluster, tag: &str) -> Result<()> {
    let root = programs::prebuilt::debian(&["busybox-static"], &Progress::new()).await?;
    let paths = ["usr/bin/busybox", "bin/busybox"].map(|path| root.join(path));
    let binary = paths.iter().find(|path| path.exists());
    let binary = binary.ok_or_else(|| Error::Machine("busybox in busybox-static".into()))?;
    let archive = cluster.layout.directory().join("busybox.tar");
    let reference = format!("docker.io/library/busybox:{tag}");
    images::pack_as_root(binary, "bin/sh", &reference, &archive)?;
    cluster.load(&[archive]).await
}
