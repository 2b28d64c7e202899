//! A router that also lists its paths, so that a test can compare them with the OpenAPI document.

use std::sync::Arc;

use axum::Router;
use axum::routing::MethodRouter;

use crate::context::Context;

/// The behaviour that a client selects with the prefix of the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiVersion {
    V2,
    /// `/v3` to `/v5` and paths without a prefix.
    Current,
}

/// Routes and their paths.
#[derive(Default)]
pub(crate) struct RouteTable {
    pub(crate) router: Router<Arc<Context>>,
    /// The paths as OpenAPI writes them.
    pub(crate) paths: Vec<String>,
}

impl RouteTable {
    pub(crate) fn route(mut self, path: &'static str, methods: MethodRouter<Arc<Context>>) -> Self {
        // OpenAPI has no notation for a parameter that spans several segments.
        self.paths.push(path.replace("{*", "{"));
        self.router = self.router.route(path, methods);
        self
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.paths.extend(other.paths);
        self.router = self.router.merge(other.router);
        self
    }
}
