//! The option `--scope`. Start at [`checked`].

use crate::failure::Failure;
use crate::server::Server;

/// Returns the scope if the cluster supports it. An older node would ignore it, and act on another object.
pub(crate) async fn checked<'a>(server: &Server, scope: Option<&'a str>) -> Result<Option<&'a str>, Failure> {
    if scope.is_some() {
        server.require_feature("scoped_virtual_objects", "select a scope").await?;
    }
    Ok(scope)
}

/// A target with its scope, as in a grant: `Chat/1 in acme`.
pub(crate) fn qualified(target: &str, scope: Option<&str>) -> String {
    scope.map_or_else(|| target.to_owned(), |scope| format!("{target} in {scope}"))
}
