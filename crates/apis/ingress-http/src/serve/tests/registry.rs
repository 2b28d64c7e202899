//! The instance registry over HTTP.

use std::fmt::Write as _;

use futures::StreamExt as _;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use super::*;

type Socket = WebSocketStream<TcpStream>;

const REQUESTS: [(&str, &str, &str); 4] = [
    ("POST", "/api/v1/registry/instances", r#"{"serviceId":"payments","instanceId":"a","ip":"10.0.0.7","port":9080}"#),
    ("PUT", "/api/v1/registry/instances/payments/a", ""),
    ("GET", "/api/v1/discovery/instances/payments", ""),
    ("DELETE", "/api/v1/registry/instances/payments/a", ""),
];

#[tokio::test]
async fn instances_need_the_role_developer_and_their_clients_the_role_caller() {
    let mut tokens = Tokens::default();
    let grants =
        ["admin", "developer on payments", "developer on carts", "caller on payments", "caller on carts", "viewer"];
    let secrets = grants.map(|grant| {
        let parsed: Grant = grant.parse().unwrap();
        let name = grant.replace(' ', "-");
        let secret = tokens.create(&name, [parsed], 0, None).unwrap();
        (grant, format!("authorization: Bearer {secret}\n"))
    });
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let options = IngressOptions { access: Arc::new(access), ..IngressOptions::default() };
    let running = start(&FakePartitions::new(4), options).await;
    let mut transcript = String::new();
    for (grant, header) in secrets.into_iter().chain([("no token", String::new())]) {
        write!(transcript, "{grant}:").unwrap();
        for (method, path, body) in REQUESTS {
            let length = body.len();
            let request = format!(
                "{method} {path} HTTP/1.1\nhost: x\n{header}content-length: {length}\nconnection: close\n\n{body}"
            );
            let response = running.exchange(&request).await;
            let status = response.split(' ').nth(1).unwrap();
            write!(transcript, " {method} {status}").unwrap();
        }
        transcript.push('\n');
    }
    expect![[r#"
        admin: POST 201 PUT 200 GET 200 DELETE 204
        developer on payments: POST 201 PUT 200 GET 403 DELETE 204
        developer on carts: POST 403 PUT 403 GET 403 DELETE 403
        caller on payments: POST 403 PUT 403 GET 200 DELETE 403
        caller on carts: POST 403 PUT 403 GET 403 DELETE 403
        viewer: POST 403 PUT 403 GET 403 DELETE 403
        no token: POST 401 PUT 401 GET 401 DELETE 401
    "#]]
    .assert_eq(&transcript);
}

async fn subscribe(running: &Running, extra: &str) -> Result<Socket, Error> {
    let mut request = "ws://x/api/v1/discovery/subscribe/payments".into_client_request()?;
    if let Some((name, value)) = extra.split_once(": ") {
        let name: http::HeaderName = name.parse().unwrap();
        request.headers_mut().insert(name, value.parse().unwrap());
    }
    let (socket, _) = client_async(request, running.connect().await).await?;
    Ok(socket)
}

async fn received(socket: &mut Socket) -> String {
    let received = tokio::time::timeout(TIMEOUT, async {
        loop {
            if let Message::Text(text) = socket.next().await.unwrap().unwrap() {
                return text.to_string();
            }
        }
    });
    received.await.expect("a message arrives")
}

async fn request(running: &Running, method: &str, path: &str, body: &str) {
    let length = body.len();
    let request = format!("{method} {path} HTTP/1.1\nhost: x\ncontent-length: {length}\nconnection: close\n\n{body}");
    let response = running.exchange(&request).await;
    assert!(response.starts_with("HTTP/1.1 20"), "{response}");
}

#[tokio::test]
async fn subscribers_receive_a_snapshot_and_then_the_changes() {
    let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
    let mut socket = subscribe(&running, "").await.unwrap();
    let mut messages = received(&mut socket).await;
    let [register, _, _, remove] = REQUESTS;
    for (method, path, body) in [register, remove] {
        request(&running, method, path, body).await;
        write!(messages, "\n{}", received(&mut socket).await).unwrap();
    }
    expect![[r#"
        {"type":"snapshot","serviceId":"payments","instances":[]}
        {"type":"change","serviceId":"payments","registered":[{"instanceId":"a","ip":"10.0.0.7","port":9080,"registeredAt":"1970-01-01T00:00:00Z"}],"removed":[]}
        {"type":"change","serviceId":"payments","registered":[],"removed":["a"]}"#]]
    .assert_eq(&messages);

    running.shutdown.cancel();
    let last = tokio::time::timeout(TIMEOUT, socket.next()).await.unwrap();
    let closed = last.unwrap().unwrap();
    assert!(closed.is_close(), "{closed:?}");
}

#[tokio::test]
async fn a_subscription_ends_when_its_token_is_revoked() {
    let mut tokens = Tokens::default();
    let secret = tokens.create("shop", [Role::Caller], 0, None).unwrap();
    let access = Arc::new(AccessControl::new(Mode::Required));
    access.set_tokens(&tokens);
    let options = IngressOptions { access: Arc::clone(&access), ..IngressOptions::default() };
    let fake = FakePartitions::new(4);
    let running = start(&fake, options).await;
    let header = format!("authorization: Bearer {secret}");
    let mut socket = subscribe(&running, &header).await.unwrap();
    received(&mut socket).await;
    tokens.revoke("shop").unwrap();
    access.set_tokens(&tokens);
    let other_node = start(&fake, IngressOptions::default()).await;
    let (method, path, body) = REQUESTS[0];
    request(&other_node, method, path, body).await;
    loop {
        let next = tokio::time::timeout(TIMEOUT, socket.next()).await.unwrap();
        match next.unwrap().unwrap() {
            Message::Ping(_) => {}
            Message::Close(Some(frame)) => {
                break assert_eq!(frame.reason, "the token is not valid");
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_long_snapshot_arrives_as_one_message() {
    let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
    let (method, path, _) = REQUESTS[0];
    let value = "x".repeat(4000);
    for number in 0..40 {
        let body = json!({
            "serviceId": "payments", "instanceId": number.to_string(), "ip": "::1", "port": 1,
            "metadata": { "value": value },
        });
        request(&running, method, path, &body.to_string()).await;
    }
    let mut socket = subscribe(&running, "").await.unwrap();
    let snapshot: serde_json::Value = serde_json::from_str(&received(&mut socket).await).unwrap();
    assert_eq!(snapshot["instances"].as_array().unwrap().len(), 40);
}

#[tokio::test]
async fn other_websites_and_ordinary_requests_cannot_subscribe() {
    let running = start(&FakePartitions::new(4), allowing("http://o")).await;
    let refused = subscribe(&running, "origin: http://evil").await;
    let Err(Error::Http(response)) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!(response.status(), 403);
    assert!(subscribe(&running, "origin: http://o").await.is_ok());
    let path = "/api/v1/discovery/subscribe/payments";
    let request = format!("GET {path} HTTP/1.1\nhost: x\nconnection: close\n\n");
    let response = running.exchange(&request).await;
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
}
