//! Lets operators read a stream, for `abide streams follow` and the web UI. Clients use the protocol of the ingress.

use std::sync::Arc;

use abide_access::Handler;
use abide_admin_types::streams::StreamMessages;
use abide_partition_client::streams::{JSON, Start, StreamOffset, StreamPage, StreamPath, StreamStatus};
use abide_types::content_type::is_same_type;
use axum::Json;
use axum::extract::State;
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::{IntoParams, OpenApi};

use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Query;

#[derive(OpenApi)]
#[openapi(paths(messages))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/stream-messages", Policy::Operate(Subject::Listed), get(messages))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Selection {
    /// The stream as `SERVICE/KEY/NAME`, encoded as in its URL.
    #[param(example = "Chat/ada/answer")]
    path: String,
    /// The scope of the stream.
    scope: Option<String>,
    /// The `next_offset` of the last response. A request with it waits up to five seconds for a message.
    offset: Option<String>,
    /// Without an offset: start at the append that contains the message with this index.
    message: Option<u64>,
}

/// Read the messages of a stream
#[utoipa::path(
    get, path = "/api/v1/stream-messages", operation_id = "get_stream_messages", tag = "payload", params(Selection),
    responses(
        (status = 200, description = "About 64 KiB of messages, or one larger append.", body = StreamMessages),
        BadRequest, NotFound, ServerError,
    ),
)]
async fn messages(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Query(selection): Query<Selection>,
) -> Result<Json<StreamMessages>, AdminError> {
    let invalid = |parameter, reason: String| AdminError::Parameter { parameter, reason };
    let path = StreamPath::parse(selection.scope.as_deref(), &selection.path);
    let path = path.map_err(|error| invalid("path", error.to_string()))?;
    let unknown_offset = || invalid("offset", "it is not part of this stream, which may have been replaced".to_owned());
    let from = match &selection.offset {
        Some(offset) => Some(Start::Offset(StreamOffset::parse(offset).ok_or_else(unknown_offset)?)),
        None => selection.message.map(Start::Message),
    };
    let service = Handler { service: &path.service, handler: None, scope: path.scope.as_deref() };
    if !visible.covers(service) {
        return Err(AdminError::StreamNotFound(path.to_string()));
    }
    let mut page = context.engine.stream_page(path.id(), from).await?;
    let _memory = context.value_reads.reserve().await;
    context.engine.complete_stream_page(path.id(), &mut page).await?;
    match page.status() {
        StreamStatus::Done => Ok(Json(describe(&page))),
        StreamStatus::UnknownOffset => Err(unknown_offset()),
        _ => Err(AdminError::StreamNotFound(path.to_string())),
    }
}

fn describe(page: &StreamPage) -> StreamMessages {
    let appends = page.chunks.iter().map(|chunk| &chunk.data[..]);
    let texts: Result<Vec<_>, _> = appends.clone().map(std::str::from_utf8).collect();
    let messages = match &texts {
        Ok(texts) if is_same_type(&page.content_type, JSON) => {
            let array = format!("[{}]", texts.join(","));
            let messages: Vec<&RawValue> = serde_json::from_str(&array).unwrap_or_default();
            messages.iter().map(|message| message.get().to_owned()).collect()
        }
        Ok(texts) => texts.iter().map(|text| (*text).to_owned()).collect(),
        Err(_) => appends.map(|bytes| STANDARD.encode(bytes)).collect(),
    };
    StreamMessages {
        content_type: page.content_type.clone(),
        first: page.start.unwrap_or_default().messages,
        messages,
        is_base64: texts.is_err(),
        next_offset: page.end().to_string(),
        is_up_to_date: page.is_up_to_date,
        is_closed: page.is_closed,
    }
}
