//! Handlers write to streams with the calls that each SDK has.

use http::Method;
use serde_json::{Value, json};

use super::{Case, table};
use crate::World;
use crate::world::text;

pub(super) fn cases() -> Vec<Case> {
    table! {
        "streams: calls and sends append once" => append,
        "streams: the end of its owner closes a stream" => own,
    }
}

/// The path of a new stream.
async fn new_stream(world: &World) -> String {
    let settings = json!({"streams": true});
    world.admin(Method::PATCH, "/services/Relay", Some(&settings)).await.expect_success();
    format!("Relay/{}/out", world.key())
}

fn request(stream: &str, handler: &str, message: &str) -> Value {
    json!({"service": "restate.streams", "key": stream, "handler": handler, "message": message})
}

async fn append(world: &World) {
    let stream = new_stream(world).await;
    let url = format!("api/v1/streams/{stream}");
    let offset = world.call("Relay/call", request(&stream, "append", "[1]")).await.expect_success();
    let offset: String = serde_json::from_str(&text(&offset)).expect("the result is a JSON string");
    world.call("Relay/send", request(&stream, "append", r#"{"n":2}"#)).await.expect_success();
    let next = world.get(&format!("{url}?offset={offset}&live=long-poll")).await;
    assert_eq!(next.expect_success(), json!([{"n": 2}]));
    world.call("Relay/call", request(&stream, "close", "")).await.expect_success();
    world.call("Relay/call", request(&stream, "append", "3")).await.expect_status(409);
    assert_eq!(world.get(&url).await.expect_success(), json!([[1], {"n": 2}]));
}

async fn own(world: &World) {
    let stream = new_stream(world).await;
    world.call("Relay/call", request(&stream, "own", "")).await.expect_success();
    let end = world.get(&format!("api/v1/streams/{stream}?offset=-1&live=long-poll")).await;
    assert_eq!(end.expect_status(204).headers["stream-closed"], "true");
}
