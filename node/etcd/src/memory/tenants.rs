//! What the connections of one tenant hold together.
//!
//! Limits on a connection do not stop a tenant that opens more of them. So on a store with several
//! tenants, each connection belongs to the first one that it identifies. Nothing is set aside for a
//! tenant. But when something runs out, those that hold the most pay first.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use standby_diagnosis::text::escape;
use standby_diagnosis::top::Holding;
use standby_interface::budget::Group;

use super::charged::{Charged, MEMORY_CONNECTION_BYTES, Purpose};

#[derive(Debug, Default)]
pub(super) struct Tenant {
    pub charged: Charged,
    pub turns: Group,
}

/// The tenants that have a connection.
#[derive(Debug, Default)]
pub(super) struct Tenants {
    by_name: Mutex<HashMap<String, Arc<Tenant>>>,
    /// The connections that the open file limit allows.
    pub connections_max: OnceLock<u64>,
}

impl Tenants {
    /// Adds a connection, which must [leave](Self::leave) again.
    pub fn join(&self, name: &str) -> Arc<Tenant> {
        let mut by_name = self.by_name.lock();
        let tenant = by_name.entry(name.to_owned()).or_default();
        let charged = &tenant.charged;
        charged.change(Purpose::Connection, 0, MEMORY_CONNECTION_BYTES);
        Arc::clone(tenant)
    }

    pub fn leave(&self, tenant: &Tenant) {
        let mut by_name = self.by_name.lock();
        let charged = &tenant.charged;
        charged.change(Purpose::Connection, MEMORY_CONNECTION_BYTES, 0);
        if charged.connections() == 0 {
            by_name.retain(|_, other| other.charged.connections() > 0);
        }
    }

    pub fn count(&self) -> u64 {
        self.by_name.lock().len() as u64
    }

    pub fn holdings(&self) -> Vec<Holding> {
        let holding = |(name, tenant): (&String, &Arc<Tenant>)| Holding {
            user: escape(name.as_bytes()),
            connections: tenant.charged.connections(),
            stream_bytes: tenant.charged.of(Purpose::Stream),
            bytes: tenant.charged.lasting() + tenant.charged.passing(),
        };
        self.by_name.lock().iter().map(holding).collect()
    }
}

#[cfg(test)]
mod tests;
