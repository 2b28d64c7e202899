//! Lets a page read the responses of the ingress, after [`crate::websites`] has allowed its request. The layer of
//! `tower-http` would miss the refusals of the listener, which no service sees.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use http_body_util::Full;

use crate::response::Response;

const TRUE: HeaderValue = HeaderValue::from_static("true");
const VARY: HeaderValue =
    HeaderValue::from_static("origin, access-control-request-method, access-control-request-headers");
/// The headers that the manual describes. A browser hides all others from a script of another website.
const EXPOSED: HeaderValue = HeaderValue::from_static(
    "x-restate-id, x-restate-error-source, idempotency-expires, retry-after, www-authenticate",
);

/// The website whose script sent the request.
pub(crate) fn origin(request: &HeaderMap) -> Option<HeaderValue> {
    request.get(header::ORIGIN).cloned()
}

/// The response to a preflight request. Allows every method and header.
pub(crate) fn preflight(request: &HeaderMap, origin: Option<HeaderValue>) -> Response {
    let mut response = Response::new(Full::new(Bytes::new()));
    let echoes = [
        (header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS),
        (header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS),
    ];
    for (requested, allowed) in echoes {
        if let Some(value) = request.get(requested) {
            response.headers_mut().insert(allowed, value.clone());
        }
    }
    allow(origin, response)
}

/// Allows the origin of the request to read the response.
pub(crate) fn allow<B>(origin: Option<HeaderValue>, mut response: http::Response<B>) -> http::Response<B> {
    let headers = response.headers_mut();
    if let Some(origin) = origin {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
    }
    headers.insert(header::VARY, VARY);
    headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, TRUE);
    response
}
