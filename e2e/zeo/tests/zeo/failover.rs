//! Clients of each supported version follow a failover and a switchover.

use standby_venv::Venv;

use crate::driver::Scenario;
use crate::support::{zeo_5_2, zeo_5_4, zeo_6_3};

fn fails_over(client: &Venv) {
    Scenario::new("failover.client_fails_over", 3).run_with(client);
}

#[test]
fn client_5_2_fails_over() {
    fails_over(&zeo_5_2());
}

#[test]
fn client_5_4_fails_over() {
    fails_over(&zeo_5_4());
}

#[test]
fn client_6_3_fails_over() {
    fails_over(&zeo_6_3());
}
