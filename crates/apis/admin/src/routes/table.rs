//! Declares each route once, with its handlers and its policy. Tests compare the paths with the OpenAPI document.

use std::sync::Arc;

use axum::Router;
use axum::routing::MethodRouter;

use crate::authorize::Policies;
use crate::context::Context;
use crate::permission::Policy;

/// The behaviour that a client selects with the prefix of the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiVersion {
    V2,
    /// `/v3` to `/v5` and paths without a prefix.
    Current,
}

/// Routes, their policies and their paths.
#[derive(Default)]
pub(crate) struct RouteTable {
    pub(crate) router: Router<Arc<Context>>,
    pub(crate) policies: Policies,
    /// The paths as OpenAPI writes them.
    pub(crate) paths: Vec<String>,
}

impl RouteTable {
    pub(crate) fn route(mut self, path: &'static str, policy: Policy, methods: MethodRouter<Arc<Context>>) -> Self {
        let earlier = self.policies.insert(path.to_owned(), policy);
        assert!(earlier.is_none(), "{path} is declared once");
        // OpenAPI has no notation for a parameter that spans several segments.
        self.paths.push(path.replace("{*", "{"));
        self.router = self.router.route(path, methods);
        self
    }

    pub(crate) fn merge(mut self, other: Self) -> Self {
        for (path, policy) in other.policies {
            assert!(!self.policies.contains_key(&path), "{path} is declared once");
            self.policies.insert(path, policy);
        }
        self.paths.extend(other.paths);
        self.router = self.router.merge(other.router);
        self
    }

    /// Serves the routes of `other` under a prefix, such as `/v2`.
    pub(crate) fn nest(mut self, prefix: &str, other: Self) -> Self {
        self.policies.extend(other.policies.into_iter().map(|(path, policy)| (format!("{prefix}{path}"), policy)));
        self.router = self.router.nest(prefix, other.router);
        self
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::{get, post};

    use super::*;
    use crate::permission::Subject;

    fn open() -> RouteTable {
        RouteTable::default().route("/a", Policy::Open, get(async || ()))
    }

    #[test]
    #[should_panic(expected = "/a is declared once")]
    fn another_method_cannot_replace_the_policy_of_a_path() {
        open().route("/a", Policy::Operate(Subject::Cluster), post(async || ()));
    }

    #[test]
    #[should_panic(expected = "/a is declared once")]
    fn another_resource_cannot_replace_the_policy_of_a_path() {
        RouteTable::default().route("/a", Policy::Operate(Subject::Cluster), post(async || ())).merge(open());
    }
}
