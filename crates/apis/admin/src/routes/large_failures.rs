//! Completes the large failures in lists of invocations.
//!
//! The description of an invocation has only the beginning of a large failure. A list shows the whole one, but twenty
//! failures of 30 MB must not be in memory together. The body of such a list therefore reads each failure when the
//! client is ready for it. Start at [`LargeFailures::of`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_partition_client::api::{HeldMemory, InvocationInfo, RouteError};
use abide_types::InvocationId;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::{StreamExt as _, future, stream};
use http::header;
use serde::Serialize;
use serde_json::{Value, json};

use crate::context::Context;
use crate::request::Json;

/// The invocations whose failure may be incomplete, by their position in a list.
pub(super) struct LargeFailures(BTreeMap<usize, InvocationId>);

impl LargeFailures {
    pub(super) fn of<'a>(list: impl IntoIterator<Item = &'a InvocationInfo>) -> Self {
        let large = list.into_iter().enumerate().filter(|(_, info)| info.may_lack_failure_text());
        Self(large.map(|(index, info)| (index, info.id)).collect())
    }

    /// Answers with `body`, an object that has the list in its field `name`.
    pub(super) fn respond(self, context: Arc<Context>, body: impl Serialize, name: &str) -> Response {
        if self.0.is_empty() {
            return Json(body).into_response();
        }
        let mut others = json!(body);
        let list = others.as_object_mut().and_then(|object| object.remove(name));
        let Some(Value::Array(list)) = list else {
            unreachable!("the body has no list {name}");
        };
        // The list follows the other fields, in the place of their closing brace.
        let mut head = others.to_string();
        head.pop();
        let head = format!("{head},{}:[", json!(name));
        let items = stream::iter(list.into_iter().enumerate()).then(move |(index, item)| {
            let large = self.0.get(&index).map(|id| (context.clone(), *id));
            encode_item(if index == 0 { "" } else { "," }, item, large)
        });
        let text = |text: String| stream::once(future::ok(Bytes::from(text)));
        let body = text(head).chain(items).chain(text("]}".to_owned()));
        let headers = [(header::CONTENT_TYPE, "application/json")];
        (headers, Body::from_stream(body)).into_response()
    }
}

async fn encode_item(
    separator: &str,
    mut item: Value,
    large: Option<(Arc<Context>, InvocationId)>,
) -> Result<Bytes, RouteError> {
    let mut memory = HeldMemory::default();
    if let Some((context, id)) = large
        && let Some((failure, held)) = context.engine.partitions().whole_failure(id).await?
    {
        item["completion_failure"] = failure.to_string().into();
        memory = held;
    }
    Ok(memory.attach_to(format!("{separator}{item}").into()))
}
