use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::cpu_allowance;
use super::proxy::DelayingProxy;

#[test]
fn the_allowance_covers_only_cpu_that_the_home_lacked() {
    let is = |found: f64, wanted: f64| (found - wanted).abs() < 1e-9;
    // The home could use two cores, and the group left it one and a half.
    assert!(is(cpu_allowance(2.0, 2.0, 0.5), 0.75));
    // The home needs only part of the machine.
    assert!(is(cpu_allowance(2.0, 1.6, 0.8), 0.75));
    // There is enough for both.
    assert!(is(cpu_allowance(16.0, 4.0, 2.0), 1.0));
}

#[tokio::test]
async fn the_proxy_delays_both_directions_and_keeps_every_byte() {
    let one_way = Duration::from_millis(30);
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().unwrap().to_string();
    let proxy = DelayingProxy::start(address, one_way).await.unwrap();
    let sent: Vec<u8> = (0..=u8::MAX).cycle().take(300_000).collect();
    let echo = async {
        let (mut stream, _) = server.accept().await.unwrap();
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.unwrap();
        stream.write_all(&all).await.unwrap();
    };
    let client = async {
        let mut stream = TcpStream::connect(&proxy.address).await.unwrap();
        stream.write_all(&sent).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.unwrap();
        all
    };
    let began = Instant::now();
    let ((), received) = tokio::join!(echo, client);
    assert!(received == sent);
    assert!(began.elapsed() >= 2 * one_way);
}
