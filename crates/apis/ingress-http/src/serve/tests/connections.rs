//! Clients above the limit of connections get a response.

use abide_listener::{ConnectionLimit, Limits};

use super::*;

/// An ingress in which two calls wait, and their connections.
async fn with_two_calls(fake: &FakePartitions, options: IngressOptions) -> (Running, Vec<TcpStream>) {
    let running = start(fake, options).await;
    let mut streams = Vec::new();
    for count in 1..=2 {
        let mut stream = running.connect().await;
        stream.write_all(WAIT.as_bytes()).await.unwrap();
        fake.until_waiting(count).await;
        streams.push(stream);
    }
    (running, streams)
}

#[tokio::test]
async fn further_clients_are_told_to_retry_and_probes_succeed() {
    let fake = FakePartitions::new(4);
    let limit = ConnectionLimit::new(2);
    let options = IngressOptions {
        connections: Limits { connections: limit.clone(), ..Limits::default() },
        ..IngressOptions::default()
    };
    let (running, mut waiting) = with_two_calls(&fake, options).await;
    // Far more than the spare connections.
    let calls = (0..50).map(|_| running.exchange(CALL));
    for response in futures::future::join_all(calls).await {
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        assert!(response.contains("\nretry-after: 1\n"), "{response}");
    }
    assert!(limit.refused_recently() > 0);
    assert!(running.exchange(HEALTH).await.starts_with("HTTP/1.1 200"));

    fake.finish_one();
    fake.finish_one();
    for stream in &mut waiting {
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
    assert!(running.exchange(CALL).await.starts_with("HTTP/1.1 200"));
}
