//! The end-to-end tests. Each is a module with a `run` function, listed below in execution order.

mod backup;
mod clients;
mod failover;
mod groups;
mod harness;
mod interruptions;
mod lifecycle;
mod migration;
mod runner;
mod storage;
mod support;
mod tenants;
mod zeo;

use std::process::ExitCode;

use runner::{Scenario, Tier};

/// Registers each test with its [`Tier`] and [`Scenario`] options.
macro_rules! scenarios {
    ($($area:ident::$name:ident: $tier:ident $(.$option:ident($($value:expr)?))*,)*) => {
        const SCENARIOS: &[Scenario] = &[$(
            Scenario::new(stringify!($name), Tier::$tier, |env| Box::pin($area::$name::run(env)))
                $(.$option($($value)?))*,
        )*];
    };
}

scenarios! {
    // Tests of the harness itself, which run before the operator is installed.
    harness::workload_checker: Core.without_operator().etcd_only(),
    harness::history_checker: Core.without_operator().etcd_only(),
    harness::local_kubernetes: Core.without_operator().etcd_only(),

    interruptions::interruptions_sample: Core.without_operator().etcd_only(),
    interruptions::interruptions_all: Full.without_operator().etcd_only().timeout(interruptions::interruptions_all::TIMEOUT),
    interruptions::interruptions_planted_bugs: Full.without_operator().etcd_only().timeout(interruptions::interruptions_planted_bugs::TIMEOUT),

    // From the least to the most disruptive.
    lifecycle::install: Core,
    lifecycle::bad_resources: Core.etcd_only(),
    tenants::neighbors: Core.etcd_only(),
    lifecycle::selftest: Core.zeo_in(Tier::AllFailures).also_on_member_ports(),
    failover::unsafe_view: Core,
    clients::writes_from_everywhere: AllFailures.etcd_only(),
    failover::primary_killed: Core,
    failover::standby_killed: AllFailures,
    failover::unacknowledged_tail: Core,
    failover::operator_down: Core,
    failover::api_server_down: Core,
    failover::switchover: Core,
    failover::pod_deleted: AllFailures,
    failover::primary_stopped: Core,
    storage::frozen_volume: Core,
    storage::slow_standby: Core.zeo_in(Tier::AllFailures),
    storage::scrub_repairs: Core.zeo_in(Tier::AllFailures),
    lifecycle::bad_pod_specs: Core,
    failover::operator_partitioned_from_primary: Core,
    failover::standby_partitioned_from_primary: Core,
    failover::one_way_partition: AllFailures,
    failover::stale_leader: Core,
    failover::primary_host_gone: AllFailures,
    clients::relay_evicted: Core.zeo_in(Tier::AllFailures).also_on_member_ports(),
    clients::relay_standby_host_gone: Core.etcd_only(),
    failover::leader_and_primary_gone: Core,
    lifecycle::delete: Core,
    zeo::zeo_failover: Core,
    // The released operator would not understand the previous test's clusters.
    lifecycle::upgrade_with_conversion: AllFailures.etcd_only().after_previous_cleanup().timeout(lifecycle::upgrade_from_release::TIMEOUT),
    lifecycle::all_features: Core.zeo_in(Tier::AllFailures).timeout(support::backups::TIMEOUT),

    clients::connect: AllFailures.both_interfaces(),
    clients::ha_failover: AllFailures.etcd_only(),
    clients::hosted_api_server: AllFailures.etcd_only(),
    clients::relay_sidecar: AllFailures.both_interfaces().timeout(clients::relay_sidecar::TIMEOUT).also_on_member_ports(),

    harness::zeo_checker: AllFailures.without_operator(),
    zeo::zeo_bad_resources: AllFailures,
    zeo::zeo_readers: AllFailures,
    zeo::zeo_scheduled_pack: AllFailures,
    zeo::zeo_import_export: AllFailures,
    zeo::zeo_zope: AllFailures.timeout(zeo::zeo_zope::TIMEOUT),
    zeo::zeo_plone: AllFailures.timeout(zeo::zeo_plone::TIMEOUT),
    zeo::zeo_partition: AllFailures,
    zeo::zeo_host_lost: AllFailures,
    zeo::zeo_reader_host_lost: AllFailures,
    zeo::zeo_forced_promotion: AllFailures.timeout(zeo::zeo_forced_promotion::TIMEOUT),

    groups::group_sample: AllFailures.etcd_only(),
    groups::group_bad_resources: AllFailures.etcd_only(),
    groups::group_scale: AllFailures.both_interfaces(),
    groups::group_puller_killed: AllFailures.both_interfaces(),
    groups::group_partitioned: AllFailures.both_interfaces(),
    groups::group_home_lost: AllFailures.both_interfaces(),
    backup::backup_restore: AllFailures.both_interfaces().timeout(support::backups::TIMEOUT),
    backup::backup_on_create: AllFailures.both_interfaces().timeout(support::backups::TIMEOUT),
    backup::backup_bad_input: AllFailures.etcd_only().timeout(support::backups::TIMEOUT),
    backup::backup_etcd_snapshot: AllFailures.etcd_only(),
    migration::etcd_bootstrap: AllFailures.etcd_only().timeout(support::backups::TIMEOUT),
    migration::etcd_cutover: AllFailures.etcd_only().timeout(support::backups::TIMEOUT),
    groups::site_bad_input: AllFailures.etcd_only(),
    groups::site_switchover: AllFailures.both_interfaces().two_clusters().timeout(groups::site_switchover::TIMEOUT),

    storage::disk_fails: AllFailures,
    failover::host_paused: AllFailures,
    storage::state_corrupted: AllFailures,
    failover::single_node: AllFailures,
    failover::operator_partitioned_from_pair: AllFailures,
    failover::operator_partitioned_from_all: AllFailures,
    clients::clients_partitioned: AllFailures,
    failover::kubelets_stopped: AllFailures,
    failover::api_server_slow: AllFailures,
    failover::switchover_target_dies: AllFailures,
    failover::primary_isolated: AllFailures,
    failover::primary_partitioned_from_nodes: AllFailures,
    failover::leader_partitioned: AllFailures.both_interfaces(),
    failover::two_faults: AllFailures,
    failover::replica_killed: AllFailures,
    failover::replica_partitioned: AllFailures,
    failover::standby_host_gone: AllFailures.both_interfaces(),
    storage::slow_disk: AllFailures,
    storage::slow_primary: AllFailures.both_interfaces(),
    storage::slow_node_kept: AllFailures,
    storage::all_disks_slow: AllFailures,
    failover::distant_nodes: AllFailures,
    failover::saturated: AllFailures,
    zeo::zeo_large_transaction: AllFailures,
    failover::lossy_standby: AllFailures.both_interfaces(),
    failover::lossy_primary: AllFailures.both_interfaces(),
    failover::throttled_primary: AllFailures.both_interfaces(),
    failover::all_hosts_lossy: AllFailures,
    failover::mtu_black_hole: AllFailures.both_interfaces(),
    failover::mtu_black_hole_everywhere: AllFailures.both_interfaces(),
    failover::all_nodes_throttled: AllFailures,
    failover::two_standbys: AllFailures.both_interfaces(),
    storage::volumes_grown: AllFailures.timeout(storage::volumes_grown::TIMEOUT),
    storage::storage_class_changed: AllFailures,
    storage::frozen_standby: AllFailures.both_interfaces(),
    storage::frozen_replica: AllFailures,
    storage::disk_full: AllFailures,
    storage::standby_disk_full: AllFailures,
    storage::volumes_expanded: AllFailures,
    storage::volume_lost: AllFailures,
    storage::pvcs_deleted: AllFailures,
    storage::pvc_recovered: AllFailures.both_interfaces(),
    storage::only_copy_repaired: AllFailures.both_interfaces().timeout(support::troubleshooting::TIMEOUT),
    storage::dead_disk_alone: AllFailures.both_interfaces().timeout(support::troubleshooting::TIMEOUT),
    storage::host_reinstalled: AllFailures.both_interfaces(),
    storage::volume_rolled_back: AllFailures,
    storage::log_corrupted: AllFailures,
    storage::volume_cloned: AllFailures,
    failover::view_deleted: AllFailures,
    failover::lease_deleted: AllFailures,
    lifecycle::invalid_spec: AllFailures,
    failover::repeated_failovers: AllFailures,
    failover::flapping: AllFailures,
    failover::two_nodes: AllFailures,
    failover::jitter_and_pauses: AllFailures,
    failover::clock_jump: AllFailures,
    failover::primary_and_standby_gone: AllFailures,
    failover::full_power_loss: AllFailures,
    failover::pod_ip_reuse: AllFailures,
    failover::switchover_without_api: AllFailures,
    lifecycle::plugin: AllFailures,
    lifecycle::selftest_faults: AllFailures.etcd_only(),
    lifecycle::selftest_interrupted: AllFailures.etcd_only(),
    lifecycle::plugin_name_service: Full,
    lifecycle::monitoring: AllFailures.etcd_only(),
    lifecycle::production: AllFailures.both_interfaces().timeout(support::backups::TIMEOUT),
    lifecycle::owner_permissions: AllFailures.etcd_only(),
    lifecycle::admission_policy: AllFailures.etcd_only(),
    lifecycle::aks_safeguards: AllFailures.etcd_only().timeout(support::backups::TIMEOUT),
    lifecycle::pod_options: AllFailures.etcd_only(),
    clients::cluster_chart_upgrades: AllFailures.etcd_only(),
    lifecycle::operator_moved: AllFailures.etcd_only(),
    clients::ha_service: AllFailures.etcd_only(),
    clients::watchers_resume: AllFailures.etcd_only(),
    clients::host_relay: AllFailures,
    clients::relay_killed: AllFailures.both_interfaces().also_on_member_ports(),
    clients::relay_stopped: AllFailures.both_interfaces().also_on_member_ports(),
    clients::relay_starved: AllFailures.both_interfaces().timeout(clients::relay_starved::TIMEOUT).also_on_member_ports(),
    failover::busy_neighbors: AllFailures.etcd_only().timeout(failover::busy_neighbors::TIMEOUT),
    clients::relay_without_dns: AllFailures.etcd_only().also_on_member_ports(),
    clients::relay_partitioned: AllFailures.both_interfaces().also_on_member_ports(),
    // It counts the pods on a host.
    clients::relay_unserved_hosts: AllFailures.etcd_only().after_previous_cleanup().also_on_member_ports(),
    clients::relay_connections: AllFailures.etcd_only().also_on_member_ports(),
    clients::relay_sidecar_setup: AllFailures.etcd_only(),
    clients::relay_sidecar_admission: AllFailures.etcd_only(),
    clients::relay_planned_changes: AllFailures.etcd_only().also_on_member_ports(),
    clients::member_history: AllFailures.etcd_only().timeout(clients::member_history::TIMEOUT),
    clients::member_lagging: AllFailures.etcd_only().timeout(clients::member_lagging::TIMEOUT),
    clients::member_resyncing: AllFailures.etcd_only(),
    clients::slow_service_updates: AllFailures.etcd_only().timeout(clients::slow_service_updates::TIMEOUT),
    lifecycle::quotas_and_one_host: AllFailures.etcd_only(),
    storage::memory_limit: AllFailures.etcd_only().timeout(storage::memory_limit::TIMEOUT),
    clients::dual_stack: AllFailures.without_operator().etcd_only().timeout(clients::dual_stack::TIMEOUT),
    storage::resync_progress: AllFailures,
    lifecycle::scale: AllFailures,
    lifecycle::rolling_restart: AllFailures,
    lifecycle::drain: AllFailures,
    lifecycle::drain_crowded: AllFailures,
    lifecycle::host_tainted: AllFailures,
    storage::files_removed: AllFailures,
    lifecycle::upgrade: AllFailures,
    lifecycle::eviction_refused: AllFailures,
    failover::preferred_primary: AllFailures,
    clients::certificates_renewed: AllFailures,
    clients::certificates_revoked: AllFailures.both_interfaces().timeout(support::backups::TIMEOUT),
    tenants::foreign_secrets: AllFailures.etcd_only(),
    tenants::odd_objects: AllFailures.etcd_only(),
    tenants::idle_connections: AllFailures.both_interfaces(),
    tenants::foreign_finalizer: AllFailures.etcd_only(),
    clients::auth_tenants: AllFailures.etcd_only(),
    lifecycle::hibernate: AllFailures,
    lifecycle::adopt: AllFailures,
    failover::fence: AllFailures,
    lifecycle::pause: AllFailures,
    failover::manual_mode: AllFailures,
    failover::hosts_lost_permanently: AllFailures.both_interfaces(),
    failover::promote_with_loss: AllFailures.etcd_only(),
    // A backup taken during the previous cleanup would bring back pods that no longer run.
    failover::api_store_restored: AllFailures.after_previous_cleanup(),
    // It deletes the CRDs, which would wait for the previous test's clusters.
    lifecycle::deletion_protection: AllFailures.after_previous_cleanup().timeout(support::backups::TIMEOUT),
    lifecycle::registry_install: AllFailures.etcd_only().after_previous_cleanup().timeout(lifecycle::registry_install::TIMEOUT),
    lifecycle::quickstart: AllFailures.etcd_only().after_previous_cleanup().timeout(lifecycle::registry_install::TIMEOUT),
    // Deletes the CRDs, which needs the previous test's clusters to be gone.
    lifecycle::dist: AllFailures.etcd_only().after_previous_cleanup().timeout(lifecycle::dist::TIMEOUT),

    storage::local_path_shared_disk: Full.timeout(support::local_path::TIMEOUT),
    storage::local_path_host_lost: Full.timeout(support::local_path::TIMEOUT),
    clients::cert_manager: Full.timeout(clients::cert_manager::TIMEOUT),
    clients::cluster_chart: Full.etcd_only().timeout(clients::cluster_chart::TIMEOUT),
    clients::kamaji: Full.etcd_only().timeout(support::kamaji::TIMEOUT),
    migration::kamaji_cutover: Full.etcd_only().timeout(support::kamaji::TIMEOUT),
    clients::kamaji_connections: Full.etcd_only().after_previous_cleanup().timeout(support::kamaji::TIMEOUT),
    backup::velero_restore: Full.timeout(backup::velero_restore::TIMEOUT),
    clients::patroni_failover: Full.etcd_only().timeout(support::patroni::TIMEOUT),
    migration::patroni_cutover: Full.etcd_only().timeout(support::patroni::TIMEOUT),
    migration::patroni_same_names: Full.etcd_only().timeout(support::patroni::TIMEOUT),
    clients::vault_failover: Full.etcd_only().timeout(clients::vault_failover::TIMEOUT),

    lifecycle::upgrade_with_relay: Full.etcd_only().after_previous_cleanup().timeout(lifecycle::upgrade_from_release::TIMEOUT),
    lifecycle::upgrade_with_backups: Full.both_interfaces().timeout(lifecycle::upgrade_from_release::TIMEOUT),
    lifecycle::upgrade_skipping_release: Full.both_interfaces().timeout(lifecycle::upgrade_from_release::TIMEOUT),
    lifecycle::upgrade_from_release: Full.etcd_only().timeout(lifecycle::upgrade_from_release::TIMEOUT),
}

fn main() -> ExitCode {
    runner::main(SCENARIOS)
}
