use tokio::net::TcpListener;

use super::*;

#[tokio::test]
async fn both_ends_of_a_control_connection_send_small_segments() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let operator = connect(&address).await.unwrap();
    let (node, _) = listener.accept().await.unwrap();
    for end in [&operator, &node] {
        let segment_bytes = SockRef::from(end).tcp_mss().unwrap();
        assert!(segment_bytes <= SEGMENT_BYTES_MAX, "{segment_bytes}");
    }
}
