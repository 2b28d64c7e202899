//! The web UI: one document, which finds its view in the address.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

use super::table::RouteTable;
use crate::context::Context;
use crate::permission::Policy;

/// These paths are not part of the API, and exist without a version prefix only. The document has no data of the
/// cluster, and contains the form for signing in.
pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/", Policy::Open, get(redirect))
        .route("/ui", Policy::Open, get(document))
        .route("/ui/", Policy::Open, get(document))
        .route("/ui/{*rest}", Policy::Open, get(document))
}

/// The target is relative, so that it is right behind a proxy that adds a prefix.
async fn redirect() -> (StatusCode, [(HeaderName, &'static str); 1]) {
    (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, "ui/")])
}

async fn document(State(context): State<Arc<Context>>, request: HeaderMap) -> Response {
    let ingress = context.options.ingress_endpoint.as_deref();
    let ingress = ingress.and_then(|url| url.parse().ok());
    let etag = abide_ui::etag();
    let is_known = is_listed(&request, &etag);
    let headers = [
        (header::ETAG, etag),
        // Browsers ask each time, because the next node may have another version.
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::CONTENT_SECURITY_POLICY, abide_ui::content_security_policy(ingress.as_ref())),
        (header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
    ];
    if is_known {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else {
        (headers, abide_ui::document()).into_response()
    }
}

/// Whether the browser has the document with this tag. Proxies that compress can mark the tag as weak.
fn is_listed(request: &HeaderMap, etag: &HeaderValue) -> bool {
    let known = request.get_all(header::IF_NONE_MATCH).iter();
    let mut known = known.filter_map(|tags| tags.to_str().ok()).flat_map(|tags| tags.split(','));
    known.any(|tag| tag.trim().trim_start_matches("W/").as_bytes() == etag.as_bytes())
}
