//! The end-to-end tests. Each is a module with a `run` function, listed below in execution order.

mod backups;
mod forced_promotion;
mod groups;
mod runner;
mod sites;

use std::process::ExitCode;

use runner::{Scenario, Tier};

/// Declares each test's module and registers it with its [`Tier`] and [`Scenario`] options.
macro_rules! scenarios {
    ($($name:ident: $tier:ident $(.$option:ident($($value:expr)?))*,)*) => {
        $(mod $name;)*

        const SCENARIOS: &[Scenario] = &[$(
            Scenario::new(stringify!($name), Tier::$tier, |env| Box::pin($name::run(env)))
                $(.$option($($value)?))*,
        )*];
    };
}

scenarios! {
    // Tests of the harness itself, which run before the operator is installed.
    workload_checker: Core.without_operator().etcd_only(),
    history_checker: Core.without_operator().etcd_only(),
    local_kubernetes: Core.without_operator().etcd_only(),

    // From the least to the most disruptive.
    install: Core,
    bad_resources: Core.etcd_only(),
    unsafe_view: Core,
    writes_from_everywhere: Core.etcd_only(),
    primary_killed: Core,
    standby_killed: Core,
    unacknowledged_tail: Core,
    operator_down: Core,
    api_server_down: Core,
    switchover: Core,
    pod_deleted: Core,
    primary_stopped: Core,
    frozen_volume: Core,
    operator_partitioned_from_primary: Core,
    standby_partitioned_from_primary: Core,
    one_way_partition: Core,
    stale_leader: Core,
    primary_host_gone: Core,
    leader_and_primary_gone: Core,
    delete: Core,
    zeo_failover: Core,

    ha_failover: AllFailures.etcd_only(),
    hosted_api_server: AllFailures.etcd_only(),
    patroni: AllFailures.etcd_only().timeout(patroni::TIMEOUT),
    relay_sidecar: AllFailures.both_interfaces().timeout(relay_sidecar::TIMEOUT),

    zeo_checker: AllFailures.without_operator(),
    zeo_bad_resources: AllFailures,
    zeo_readers: AllFailures,
    zeo_scheduled_pack: AllFailures,
    zeo_import_export: AllFailures,
    zeo_zope: AllFailures.timeout(zeo_zope::TIMEOUT),
    zeo_partition: AllFailures,
    zeo_host_lost: AllFailures,
    zeo_forced_promotion: AllFailures.timeout(zeo_forced_promotion::TIMEOUT),

    group_sample: AllFailures.etcd_only(),
    group_bad_resources: AllFailures.etcd_only(),
    group_scale: AllFailures.both_interfaces(),
    group_puller_killed: AllFailures.both_interfaces(),
    group_partitioned: AllFailures.both_interfaces(),
    group_home_lost: AllFailures.both_interfaces(),
    backup_restore: AllFailures.both_interfaces().timeout(backups::TIMEOUT),
    backup_bad_input: AllFailures.etcd_only().timeout(backups::TIMEOUT),
    backup_etcd_snapshot: AllFailures.etcd_only(),
    site_bad_input: AllFailures.etcd_only(),
    site_switchover: AllFailures.both_interfaces().two_clusters().timeout(site_switchover::TIMEOUT),

    disk_fails: AllFailures,
    host_paused: AllFailures,
    state_corrupted: AllFailures,
    single_node: AllFailures,
    operator_partitioned_from_pair: AllFailures,
    operator_partitioned_from_all: AllFailures,
    clients_partitioned: AllFailures,
    kubelets_stopped: AllFailures,
    api_server_slow: AllFailures,
    switchover_target_dies: AllFailures,
    primary_isolated: AllFailures,
    primary_partitioned_from_nodes: AllFailures,
    leader_partitioned: AllFailures,
    two_faults: AllFailures,
    replica_killed: AllFailures,
    replica_partitioned: AllFailures,
    standby_host_gone: AllFailures,
    slow_disk: AllFailures,
    frozen_standby: AllFailures,
    frozen_replica: AllFailures,
    disk_full: AllFailures,
    standby_disk_full: AllFailures,
    volumes_expanded: AllFailures,
    volume_lost: AllFailures,
    pvcs_deleted: AllFailures,
    pvc_recovered: AllFailures,
    host_reinstalled: AllFailures,
    volume_rolled_back: AllFailures,
    log_corrupted: AllFailures,
    volume_cloned: AllFailures,
    view_deleted: AllFailures,
    lease_deleted: AllFailures,
    invalid_spec: AllFailures,
    repeated_failovers: AllFailures,
    flapping: AllFailures,
    two_nodes: AllFailures,
    jitter_and_pauses: AllFailures,
    clock_jump: AllFailures,
    primary_and_standby_gone: AllFailures,
    full_power_loss: AllFailures,
    pod_ip_reuse: AllFailures,
    switchover_without_api: AllFailures,
    plugin: AllFailures,
    monitoring: AllFailures.etcd_only(),
    owner_permissions: AllFailures.etcd_only(),
    admission_policy: AllFailures.etcd_only(),
    pod_options: AllFailures.etcd_only(),
    user_certificates: AllFailures.etcd_only(),
    ha_service: AllFailures.etcd_only(),
    host_relay: AllFailures,
    quotas_and_one_host: AllFailures.etcd_only(),
    memory_limit: AllFailures.etcd_only().timeout(memory_limit::TIMEOUT),
    backup_tool: AllFailures,
    dual_stack: AllFailures.without_operator().etcd_only().timeout(dual_stack::TIMEOUT),
    resync_progress: AllFailures,
    scale: AllFailures,
    rolling_restart: AllFailures,
    drain: AllFailures,
    drain_crowded: AllFailures,
    host_tainted: AllFailures,
    files_removed: AllFailures,
    upgrade: AllFailures,
    eviction_refused: AllFailures,
    preferred_primary: AllFailures,
    certificates_renewed: AllFailures,
    auth_tenants: AllFailures.etcd_only(),
    hibernate: AllFailures,
    adopt: AllFailures,
    fence: AllFailures,
    pause: AllFailures,
    manual_mode: AllFailures,
    hosts_lost_permanently: AllFailures,
    promote_with_loss: AllFailures.etcd_only(),
    // A backup taken during the previous cleanup would bring back pods that no longer run.
    api_store_restored: AllFailures.after_previous_cleanup(),
    // Deletes the CRDs, which needs the previous test's clusters to be gone.
    dist: AllFailures.etcd_only().after_previous_cleanup().timeout(dist::TIMEOUT),

    upgrade_with_backups: Full.both_interfaces().timeout(upgrade_from_release::TIMEOUT),
    upgrade_from_release: Full.etcd_only().timeout(upgrade_from_release::TIMEOUT),
}

fn main() -> ExitCode {
    runner::main(SCENARIOS)
}
