//! A node refuses all clients while the operator says that nothing restricts them.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::support::{client, create_all, start};
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_mins(1);

for_each_interface!(neither_an_open_connection_nor_a_new_one_is_served);

async fn neither_an_open_connection_nor_a_new_one_is_served<W: Workload>() {
    let mut cluster = start::<W>(1).await;
    let address = cluster.node(0).client_address();
    let mut connected = client::<W>(&cluster, 0).await;
    create_all(&mut connected, 1..2).await;
    let is_served = async || match W::connect_to(&address).await {
        Ok(mut newcomer) => newcomer.read(1).await.is_ok(),
        Err(_) => false,
    };

    cluster.set_refuses_clients(true).await.expect("push");
    let closed = async {
        while connected.read(1).await.is_ok() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, closed)
        .await
        .expect("the connection is closed");
    assert!(!is_served().await);

    cluster.set_refuses_clients(false).await.expect("push");
    let reopened = async { while !is_served().await {} };
    timeout(TIMEOUT, reopened)
        .await
        .expect("clients are served again");
}
