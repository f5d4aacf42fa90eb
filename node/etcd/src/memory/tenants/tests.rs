use std::time::Duration;

use super::*;
use crate::memory::{Account, Admission, Charge, Memory, Stage};

const MIB: u64 = 1 << 20;

/// Opens a connection as the listener does, unless it would wait or be closed.
fn connect(memory: &Memory, tenant: Option<&str>) -> Option<(Arc<Account>, Charge)> {
    let account = memory.open_account();
    let buffers = account.charge(Purpose::Connection, MEMORY_CONNECTION_BYTES);
    let fits = account.admit(Stage::Accepted(Duration::ZERO)) == Admission::Serve;
    if let Some(name) = tenant {
        account.assign(name);
    }
    (fits && !account.is_leaving()).then_some((account, buffers))
}

#[test]
fn leaked_connections_leave_open_files_for_root_and_for_other_tenants() {
    let memory = Memory::new(None);
    memory.set_connections_max(2_000);
    let leaked: Vec<_> = (0..9_000)
        .map_while(|_| connect(&memory, Some("noisy")))
        .collect();
    assert_eq!(leaked.len(), 1_750);
    let others = [None, Some("quiet")]
        .repeat(30)
        .into_iter()
        .map(|user| connect(&memory, user).unwrap());
    let others: Vec<_> = others.collect();
    assert_eq!(memory.holdings().len(), 2);
    drop((leaked, others));
    assert_eq!(memory.holdings(), []);
}

#[test]
fn a_tenant_gains_nothing_by_spreading_its_requests_over_connections() {
    let memory = Memory::new(Some(128 * MIB));
    let take =
        |account: &Arc<Account>| Some(account.charge(Purpose::Request, MIB)).filter(Charge::fits);
    let noisy: Vec<_> = (0..1_500)
        .map(|_| connect(&memory, Some("noisy")).unwrap())
        .collect();
    let held: Vec<_> = noisy
        .iter()
        .filter_map(|(account, _)| take(account))
        .collect();
    assert!(held.len() < noisy.len());
    let (quiet, _buffers) = connect(&memory, Some("quiet")).unwrap();
    assert!([take(&quiet), take(&quiet)].iter().all(Option::is_some));
}
