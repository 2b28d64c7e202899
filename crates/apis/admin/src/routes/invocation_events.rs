//! Sends the changes of invocations to clients, as server-sent events.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use abide_access::{Action, Sender, Target, Visible};
use abide_partition_client::api::InvocationInfo;
use abide_types::InvocationId;
use axum::extract::{Extension, RawQuery, State};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::routing::get;
use futures::{Stream, stream};
use serde::Serialize;
use tokio::time::Instant;
use utoipa::OpenApi;

use super::bodies::time;
use super::invocations::parse_id;
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::BadRequest;
use crate::permission::{Policy, Subject};
use crate::watches::INTERVAL;

/// Maximum number of invocations that one client watches.
const MAX_IDS: usize = 100;

#[derive(OpenApi)]
#[openapi(paths(watch))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/watch", Policy::Operate(Subject::Listed), get(watch))
}

/// Watch invocations
///
/// Sends an event with the state of each invocation, and another one after each change, until the client disconnects.
/// Events can skip intermediate states.
#[utoipa::path(
    get, path = "/api/v1/watch", operation_id = "watch_invocations", tag = "invocation",
    params(
        ("id" = Vec<String>, Query, description = "Repeat it for each invocation.", min_items = 1, max_items = 100),
    ),
    responses(
        (
            status = 200,
            description = "Server-sent events. `data` is a JSON object with `id`, `status`, \
                `modified_at` and `journal_size`; all but `id` are null if the invocation does not exist.",
            content((String = "text/event-stream")),
        ),
        BadRequest,
    ),
)]
async fn watch(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Extension(sender): Extension<Sender>,
    RawQuery(query): RawQuery,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, AdminError> {
    let ids = parse_ids(&query.unwrap_or_default())?;
    let watcher = Watcher::new(context, sender, visible, ids).ok_or(AdminError::TooManyRequests)?;
    let events = stream::unfold(watcher, |mut watcher| async move {
        let change = watcher.next().await?;
        // A body without maps always becomes JSON.
        let event = Event::default().json_data(change).unwrap_or_default();
        Some((Ok(event), watcher))
    });
    Ok(Sse::new(events).keep_alive(KeepAlive::default()))
}

/// Reads `id=…&id=…`.
fn parse_ids(query: &str) -> Result<Vec<InvocationId>, AdminError> {
    let ids = form_urlencoded::parse(query.as_bytes()).filter(|(name, _)| name == "id");
    let mut ids = ids.map(|(_, id)| parse_id(&id)).collect::<Result<Vec<_>, _>>()?;
    ids.sort_unstable();
    ids.dedup();
    match ids.len() {
        1..=MAX_IDS => Ok(ids),
        count => {
            Err(AdminError::Parameter { parameter: "id", reason: format!("{count} invocations, use 1 to {MAX_IDS}") })
        }
    }
}

/// The state of an invocation that a client knows. All but the id is null if the invocation does not exist.
#[derive(Clone, PartialEq, Eq, Serialize)]
struct StateBody {
    id: String,
    status: Option<&'static str>,
    modified_at: Option<String>,
    journal_size: Option<u32>,
}

impl StateBody {
    fn new(id: InvocationId, info: Option<&InvocationInfo>) -> Self {
        Self {
            id: id.to_string(),
            status: info.map(|info| info.status.name()),
            modified_at: info.map(|info| time(info.modified_at)),
            journal_size: info.map(|info| info.journal_length),
        }
    }
}

/// A client that watches invocations.
struct Watcher {
    context: Arc<Context>,
    sender: Sender,
    visible: Visible,
    ids: Vec<InvocationId>,
    sent: HashMap<InvocationId, StateBody>,
    changes: VecDeque<StateBody>,
}

impl Watcher {
    fn new(context: Arc<Context>, sender: Sender, visible: Visible, ids: Vec<InvocationId>) -> Option<Self> {
        context.watches.add(&ids).then(|| Self {
            context,
            sender,
            visible,
            ids,
            sent: HashMap::new(),
            changes: VecDeque::new(),
        })
    }

    /// Waits for the next change. `None` if the node stops, or the token is no longer valid.
    async fn next(&mut self) -> Option<StateBody> {
        loop {
            let access = &self.context.access;
            if !access.would_allow(&self.sender, Action::View, &Target::Anything) {
                return None;
            }
            if let Some(change) = self.changes.pop_front() {
                return Some(change);
            }
            let context = Arc::clone(&self.context);
            tokio::select! {
                () = context.watches.closed() => return None,
                () = self.refresh() => {}
            }
        }
    }

    /// Looks for changes, and pauses if there are none.
    async fn refresh(&mut self) {
        let Context { watches, engine, .. } = &*self.context;
        let states = watches.states(&**engine, Instant::now()).await;
        for id in &self.ids {
            let Some(info) = states.get(id) else {
                continue;
            };
            let info = info.as_ref();
            let info = info.filter(|info| self.visible.covers_invocation(&info.target, info.tenant.as_deref()));
            let state = StateBody::new(*id, info);
            if self.sent.get(id) != Some(&state) {
                self.sent.insert(*id, state.clone());
                self.changes.push_back(state);
            }
        }
        if self.changes.is_empty() {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.context.watches.remove(&self.ids);
    }
}
