//! Checks that the sender of a request has the [permission](crate::permission) for it. Start at [`authorize`].

use std::collections::HashMap;
use std::sync::Arc;

use abide_access::{Action, Denied, Grant, Handler, PortKind, Sender, Target, Visible};
use abide_inspection::search::Search;
use abide_listener::ClientInfo;
use abide_partition_client::ObjectId;
use abide_partition_client::api::InvocationInfo;
use abide_types::InvocationId;
use axum::extract::{FromRequestParts, MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderValue, header};

use crate::context::Context;
use crate::error::AdminError;
use crate::permission::{Permission, Policy, Resource, Subject};

/// The policy of a path that does not exist. Each token that may read something gets the error for an unknown path,
/// because a refusal would advise a wider grant for a typing mistake.
const UNKNOWN_PATH: Policy = Policy::View(Subject::Document);
/// A route that was added to the router without a policy needs the widest grant.
const UNDECLARED_ROUTE: Policy = Policy::Operate(Subject::Cluster);

/// The policy of each route, by its path with parameters and the prefix of its version.
pub(crate) type Policies = HashMap<String, Policy>;

/// The things that the sender of a request may read.
pub(crate) struct Readable(pub(crate) Visible);

impl FromRequestParts<Arc<Context>> for Readable {
    type Rejection = AdminError;

    async fn from_request_parts(parts: &mut Parts, context: &Arc<Context>) -> Result<Self, AdminError> {
        // A request without a sender was not authorized.
        let sender = parts.extensions.get::<Sender>();
        let sender = sender.ok_or(AdminError::Denied(Denied::NoToken))?;
        Ok(Self(context.access.visible_to(sender)))
    }
}

/// The search for the invocations that a limited grant covers.
pub(crate) fn covered_by(grant: &Grant) -> Search {
    Search {
        service: grant.service().map(str::to_owned),
        handler: grant.handler().map(str::to_owned),
        scope: grant.scope().map(str::to_owned),
        ..Search::default()
    }
}

/// The searches for the scopes and handlers that limited grants cover. Grants on whole services are left out.
pub(crate) fn covered_parts(visible: &Visible) -> Vec<Search> {
    let parts = visible.limited_grants().filter(|grant| grant.handler().or(grant.scope()).is_some());
    parts.map(covered_by).collect()
}

/// Rejects requests whose sender lacks the permission, and records changes.
pub(crate) async fn authorize(
    State((context, policies)): State<(Arc<Context>, Arc<Policies>)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let (route, policy) = match parts.extensions.get::<MatchedPath>().map(MatchedPath::as_str) {
        Some(route) => (route, policies.get(route).copied().unwrap_or(UNDECLARED_ROUTE)),
        None => ("", UNKNOWN_PATH),
    };
    let Permission::For(action, subject) = policy.permission(&parts.method, route, parts.uri.path()) else {
        return next.run(Request::from_parts(parts, body)).await;
    };
    let access = &context.access;
    let client = parts.extensions.get::<ClientInfo>();
    let address = client.and_then(|client| client.address);
    let trusted_as = client.and_then(ClientInfo::trusted_as);
    let sender = access.identify(&parts, PortKind::Control, address, trusted_as).await;
    let allowed = match subject {
        Resource::Known(target) => access.allow(&sender, action, &target),
        Resource::State(service) if sender.is_limited(action) && sender.has_grant_for(service) => Ok(()),
        Resource::Definition(service)
            if sender.is_limited(action) && access.visible_to(&sender).covers_definition(service) =>
        {
            Ok(())
        }
        Resource::State(service) | Resource::Definition(service) => {
            access.allow(&sender, action, &state_of(service, None))
        }
        Resource::Invocation(id) => {
            let id = id.parse().ok();
            allow_invocation(&context, &sender, action, id).await
        }
        Resource::Each => access.allow(&sender, action, &Target::Anything),
    };
    if let Err(denied) = allowed {
        return rejection(denied);
    }
    parts.extensions.insert(sender.clone());
    let response = next.run(Request::from_parts(parts, body)).await;
    if !action.is_read() {
        access.record_change(&sender, response.status());
    }
    response
}

fn rejection(denied: Denied) -> Response {
    let asks = !matches!(denied, Denied::MissingGrant { .. });
    let mut response = AdminError::Denied(denied).into_response();
    if asks {
        // For `Basic`, a browser would ask for the token itself, and keep it after a sign-out.
        let challenge = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// State belongs to no single handler.
pub(crate) const fn state_of<'a>(service: &'a str, scope: Option<&'a str>) -> Target<'a> {
    Target::Handler(Handler { service, handler: None, scope })
}

/// Validates the name of an object, and checks that a grant covers it. Each route of [`Resource::State`] begins here.
pub(crate) fn allow_object(
    context: &Context,
    sender: &Sender,
    action: Action,
    object: ObjectId,
) -> Result<ObjectId, AdminError> {
    let scope = object.scope.as_deref();
    abide_service_protocol::scope::check(scope, None)
        .map_err(|error| AdminError::Field { field: "scope", reason: error.to_string() })?;
    // Rows are stored under `scope/service`, so a slash would name another scope.
    if object.service.contains('/') {
        return Err(AdminError::Field { field: "service", reason: "use a name without '/'".to_owned() });
    }
    if sender.is_limited(action) {
        context.access.allow(sender, action, &state_of(&object.service, scope)).map_err(AdminError::Denied)?;
    }
    Ok(object)
}

/// Reads the target of an invocation if the decision depends on it.
pub(crate) async fn allow_invocation(
    context: &Context,
    sender: &Sender,
    action: Action,
    id: Option<InvocationId>,
) -> Result<(), Denied> {
    let found = match id.filter(|_| sender.is_limited(action)) {
        Some(id) => context.engine.get(id).await.ok().flatten(),
        None => None,
    };
    let may_use = |info: &InvocationInfo| sender.may_in(action, &info.target, info.tenant.as_deref());
    let Some(info) = found else {
        return context.access.allow(sender, action, &Target::Cluster);
    };
    if may_use(&info) {
        return Ok(());
    }
    // The error must not reveal whether a hidden invocation exists, or its handler.
    let may_see = |info: &InvocationInfo| sender.may_in(Action::View, &info.target, info.tenant.as_deref());
    let visible = Some(info).filter(may_see);
    let handler = visible.as_ref().map(|info| Handler::of_invocation(&info.target, info.tenant.as_deref()));
    context.access.allow(sender, action, &handler.map_or(Target::Cluster, Target::Handler))
}

/// The grant that lets the sender change an invocation. It names the handler only if the sender may see that.
pub(crate) fn grant_to_change(context: &Context, sender: &Sender, info: &InvocationInfo) -> String {
    let handler = Handler::of_invocation(&info.target, info.tenant.as_deref());
    let is_visible = context.access.visible_to(sender).covers(handler);
    format!("operator{}", if is_visible { Target::Handler(handler) } else { Target::Cluster })
}
