//! Watching invocations.

use std::pin::pin;

use futures::StreamExt as _;
use tokio::time::Instant;

use super::*;
use crate::watches::INTERVAL;

#[tokio::test]
async fn the_first_events_are_the_current_states() {
    let api = api();
    let unknown = InvocationId::new(PartitionKey(9), [0; 16]);
    let path = format!("/api/v1/watch?id={}&id={unknown}", known_id());
    let request = http::Request::get(path).body(Body::empty()).unwrap();
    let response = api.router.clone().oneshot(request).await.unwrap();
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut events = pin!(response.into_body().into_data_stream());
    let mut text = String::new();
    while text.matches("data:").count() < 2 || !text.ends_with("\n\n") {
        let piece = events.next().await.unwrap().unwrap();
        text.push_str(std::str::from_utf8(&piece).unwrap());
    }
    let expected = format!(
        r#"data: {{"id":"{}","status":"completed","modified_at":"1970-01-01T00:00:00.001000000Z","journal_size":3}}

data: {{"id":"{unknown}","status":null,"modified_at":null,"journal_size":null}}

"#,
        known_id()
    );
    assert_eq!(text, expected);
}

#[tokio::test]
async fn the_number_of_watched_invocations_is_limited() {
    let api = api();
    assert_eq!(api.get("/api/v1/watch").await.0, 400);
    assert_eq!(api.get("/api/v1/watch?id=rubbish").await.0, 400);
    let ids = (0..101).map(|key| InvocationId::new(PartitionKey(key), [0; 16]));
    let query: Vec<String> = ids.map(|id| format!("id={id}")).collect();
    let path = format!("/api/v1/watch?{}", query.join("&"));
    assert_eq!(api.get(&path).await.0, 400);
}

#[tokio::test]
async fn leaders_are_asked_once_for_all_clients() {
    let api = api();
    let Context { watches, engine, .. } = &*api.context;
    let now = Instant::now();
    let other = InvocationId::new(PartitionKey(9), [0; 16]);
    assert!(watches.add(&[known_id()]) && watches.add(&[known_id(), other]));
    for _ in 0..2 {
        assert_eq!(watches.states(&**engine, now).await.len(), 2);
    }
    watches.remove(&[known_id(), other]);
    let states = watches.states(&**engine, now + INTERVAL).await;
    assert!(states[&known_id()].is_some());
    assert_eq!(*api.asked.lock().unwrap(), ["describe 2", "describe 1"]);
}
