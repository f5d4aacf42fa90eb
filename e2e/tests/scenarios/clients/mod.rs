//! How clients reach a cluster, and who may.

pub mod auth_tenants;
pub mod cert_manager;
pub mod certificates_renewed;
pub mod certificates_revoked;
pub mod clients_partitioned;
pub mod cluster_chart;
pub mod connect;
pub mod dual_stack;
pub mod ha_failover;
pub mod ha_service;
pub mod host_relay;
pub mod hosted_api_server;
pub mod patroni_failover;
pub mod relay_planned_changes;
pub mod relay_sidecar;
pub mod relay_standby_host_gone;
pub mod slow_service_updates;
pub mod vault_failover;
pub mod watchers_resume;
pub mod writes_from_everywhere;
