//! Lets a page read the responses of the ingress, after [`crate::websites`] has allowed its request.
//! Start at [`allow`].
//!
//! The layer of `tower-http` allocates for each request, and lists the exposed headers in each response. Requests that
//! come from no page therefore bypass it.

use std::convert::Infallible;
use std::sync::LazyLock;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{HeaderName, HeaderValue, Method, Request, Response, header};
use http_body_util::{Either, Full};
use hyper::body::Bytes;
use tower::{Layer as _, Service as _, service_fn};
use tower_http::cors::CorsLayer;

use crate::response::{ERROR_SOURCE, EXPIRES, ID};

/// The body of any response of the ingress.
pub(crate) type Body = Either<Full<Bytes>, tonic::body::Body>;

/// The headers that the manual describes. A browser hides all others from a script of another website.
const EXPOSED: [HeaderName; 5] = [ID, ERROR_SOURCE, EXPIRES, header::RETRY_AFTER, header::WWW_AUTHENTICATE];

static LAYER: LazyLock<CorsLayer> = LazyLock::new(|| {
    let exposed = Vec::from_iter(EXPOSED.into_iter().chain(abide_streams::EXPOSED));
    CorsLayer::very_permissive().expose_headers(exposed)
});

/// Whether a request needs [`allow`].
pub(crate) fn applies_to<B>(request: &Request<B>) -> bool {
    request.headers().contains_key(header::ORIGIN) || request.method() == Method::OPTIONS
}

/// Answers a preflight request. Passes any other to `respond`, and allows its origin to read the response.
pub(crate) fn allow<'a, B, R>(
    request: Request<B>,
    mut respond: impl FnMut(Request<B>) -> R,
) -> BoxFuture<'a, Response<Body>>
where
    R: Future<Output = Response<Body>> + Send + 'a,
{
    let service = service_fn(|request| respond(request).map(with_optional_body));
    let responding = LAYER.layer(service).call(request);
    Box::pin(responding.map(|Ok(response)| response.map(|body| body.unwrap_or(Either::Left(Full::default())))))
}

/// Keeps a cache from giving a page a response that has not passed [`allow`].
pub(crate) fn vary(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("origin"));
    response
}

/// The layer needs a body with a default, for its answer to a preflight request.
fn with_optional_body(response: Response<Body>) -> Result<Response<Option<Body>>, Infallible> {
    Ok(response.map(Some))
}
