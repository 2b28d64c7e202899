//! What an invoker reports about deployments that it cannot reach.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use crate::support::*;
use abide_invoker::api::Effects;
use abide_schema::HttpVersion;
use abide_service_protocol::{MessageType, proto};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

/// Runs an attempt that fails. Its invocation waits for a retry until the result is dropped.
async fn fail(leader: &mut Leader) -> Effects {
    let attempt = leader.attempt("Plain", "h");
    let _handle = leader.start(attempt).await;
    leader.next().await
}

async fn until_outages(leader: &Leader, count: usize) {
    let waiting = async {
        while leader.invoker.outages().len() != count {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.unwrap();
}

/// A socket that refuses connections until it listens.
fn bound() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    socket
}

#[tokio::test]
async fn an_outage_ends_without_another_attempt_when_the_endpoint_returns() {
    let socket = bound();
    let address = socket.local_addr().unwrap();
    let uri = format!("http://user:secret@{address}/?code=secret");
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let _waiting = fail(&mut leader).await;
    let outages = leader.invoker.outages();
    assert_eq!(outages[0].deployment, DEPLOYMENT);
    assert_eq!(outages[0].address, format!("http://***@{address}/?***"));
    let refused = format!("cannot connect to {address}: Connection refused");
    assert!(outages[0].reason.starts_with(&refused), "{outages:?}");
    let listener = socket.listen(8).unwrap();
    tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        let script = Arc::new(|mut stream: Stream| async move { stream.reject(404) });
        serve(h2::server::Builder::new(), socket, 0, script).await;
    });
    until_outages(&leader, 0).await;
}

#[tokio::test]
async fn an_outage_ends_with_its_deployment_or_its_work() {
    let socket = bound();
    let uri = format!("http://{}/", socket.local_addr().unwrap());
    let [mut removed, mut idle] = [(); 2].map(|()| Leader::new(&uri, "BIDI_STREAM", 6));
    let _waiting = fail(&mut removed).await;
    let killed = fail(&mut idle).await;
    assert_eq!(idle.invoker.outages().len(), 1);
    drop(killed);
    until_outages(&idle, 0).await;
    assert!(removed.invoker.outages()[0].age >= Duration::from_secs(5));
    let gone = removed.schema.borrow().without_deployment(DEPLOYMENT);
    removed.schema.send_replace(Arc::new(gone.unwrap()));
    assert_eq!(removed.invoker.outages(), []);
}

#[tokio::test]
async fn errors_of_a_proxy_are_an_outage_and_errors_of_a_handler_are_not() {
    let status = Arc::new(AtomicU16::new(502));
    let current = status.clone();
    let uri = endpoint(move |mut stream| {
        let status = current.load(Ordering::Relaxed);
        async move {
            if status != 200 {
                return stream.reject(status);
            }
            stream.accept();
            stream.send(message(MessageType::Error, &proto::Error::default()));
            stream.finish().await;
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let _waiting = fail(&mut leader).await;
    let reason = &leader.invoker.outages()[0].reason;
    assert_eq!(reason, "the endpoint answered 502 Bad Gateway");
    status.store(200, Ordering::Relaxed);
    let _failing = fail(&mut leader).await;
    assert_eq!(leader.invoker.outages(), []);
}

#[tokio::test]
async fn an_open_connection_to_a_silent_address_is_an_outage() {
    let listener = bound().listen(1).unwrap();
    let address = listener.local_addr().unwrap();
    let uri = format!("http://{address}/");
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http11, |_| {});
    let attempt = leader.attempt("Plain", "h");
    let _handle = leader.start(attempt).await;
    let _unanswered = listener.accept().await.unwrap();
    // A listener with a full backlog drops packets, like a firewall.
    let mut backlog = Vec::new();
    while let Ok(stream) = timeout(Duration::from_millis(250), TcpStream::connect(address)).await {
        backlog.push(stream.unwrap());
    }
    until_outages(&leader, 1).await;
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    until_outages(&leader, 0).await;
}
