//! Tells a client who it is and what it may do, so that the web UI offers only that.

use std::sync::Arc;

use abide_access::{Action, Grant, Sender};
use abide_admin_types::Time;
use abide_types::Timestamp;
use axum::Extension;
use axum::extract::State;
use axum::routing::get;
use serde::Serialize;
use utoipa::{OpenApi, ToSchema};

use super::bodies::time_of;
use super::table::RouteTable;
use crate::context::Context;
use crate::permission::{Policy, Subject};
use crate::request::Json;

#[derive(OpenApi)]
#[openapi(paths(show))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/session", Policy::View(Subject::Document), get(show))
}

/// The sender of the request, and where it may do each kind of thing. An empty list allows nothing.
#[derive(Serialize, ToSchema)]
struct Session {
    /// The name of the token, or the subject of an identity provider. Null without a token.
    #[schema(required)]
    client: Option<String>,
    /// The identity provider. Null for a token of the cluster.
    #[schema(required)]
    issuer: Option<String>,
    /// When the token ends.
    #[schema(required, value_type = Option<String>, format = DateTime)]
    expires_at: Option<Time>,
    /// Calling handlers.
    call: Vec<Reach>,
    /// Reading.
    view: Vec<Reach>,
    /// Changing deployments, services and subscriptions.
    deploy: Vec<Reach>,
    /// Changing invocations, state, limits, schedules and nodes.
    operate: Vec<Reach>,
}

/// The part of the cluster that a grant covers. Null stands for all.
#[derive(Serialize, ToSchema)]
struct Reach {
    #[schema(required)]
    service: Option<String>,
    #[schema(required)]
    handler: Option<String>,
    #[schema(required)]
    scope: Option<String>,
}

impl From<&Grant> for Reach {
    fn from(grant: &Grant) -> Self {
        Self {
            service: grant.service().map(str::to_owned),
            handler: grant.handler().map(str::to_owned),
            scope: grant.scope().map(str::to_owned),
        }
    }
}

/// Show the sender and its permissions
#[utoipa::path(
    get, path = "/api/v1/session", operation_id = "get_session", tag = "version",
    responses((status = 200, description = "The sender.", body = Session)),
)]
async fn show(State(context): State<Arc<Context>>, Extension(sender): Extension<Sender>) -> Json<Session> {
    let reach = |action: Action| context.access.grants_for(&sender, action).iter().map(Reach::from).collect();
    Json(Session {
        client: sender.client().map(str::to_owned),
        issuer: sender.issuer().map(str::to_owned),
        expires_at: sender.expires_at_ms().map(|at| time_of(Timestamp(at))),
        call: reach(Action::Call),
        view: reach(Action::View),
        deploy: reach(Action::Deploy),
        operate: reach(Action::Operate),
    })
}
