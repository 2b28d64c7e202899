//! How a scope is shown.

/// A target with its scope, as in a grant: `Chat/1 in acme`.
pub(crate) fn qualified(target: &str, scope: Option<&str>) -> String {
    scope.map_or_else(|| target.to_owned(), |scope| format!("{target} in {scope}"))
}
