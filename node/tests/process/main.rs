//! Tests of real node processes on loopback.

/// Runs each named function, which is generic over a [`workload::Workload`], as one test per
/// interface.
macro_rules! for_each_interface {
    ($($test:ident),+ $(,)?) => {$(
        mod $test {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn etcd() {
                super::$test::<etcd_client::Client>().await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn zeo() {
                super::$test::<crate::workload::Zeo>().await;
            }
        }
    )+};
}

mod authentication;
mod backup;
mod damage;
mod data_loss;
mod diagnosis;
mod etcd_alerts;
mod etcd_limits;
mod failover;
mod feed;
mod full_disk;
mod ha;
mod idle_connections;
mod kill_loop;
mod lifecycle;
mod lockdown;
mod lost_files;
mod metrics;
mod mirror;
mod permissions;
mod pressure;
mod relay;
mod released_data;
mod repair;
mod resources;
mod rewind;
mod routine;
mod scrub;
mod selftest;
mod snapshot;
mod support;
mod switchover;
mod transfer;
mod users;
mod wall_clock;
mod workload;
mod zeo;
