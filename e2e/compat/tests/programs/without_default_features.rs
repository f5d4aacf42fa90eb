//! A program of 0.4.0, when `standby-api` had no features. It gets kube's runtime from that crate.

use kube::runtime::watcher;
use standby_api::v1alpha1::StandbyCluster;

fn watch(client: kube::Client) {
    let clusters = kube::Api::<StandbyCluster>::all(client);
    drop(watcher(clusters, watcher::Config::default()));
}

fn main() {
    let _ = watch;
}
