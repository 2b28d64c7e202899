//! The option `--scope`. Start at [`checked`].

use reqwest::Method;
use serde_json::Value;

use crate::failure::Failure;
use crate::server::Server;

/// Returns the scope if the cluster supports it. An older node would ignore it, and act on another object.
pub(crate) async fn checked<'a>(server: &Server, scope: Option<&'a str>) -> Result<Option<&'a str>, Failure> {
    if scope.is_some() {
        let version: Value = server.persistently(Method::GET, "/version", None).await?;
        if version["features"]["scoped_virtual_objects"] != true {
            return Err(Failure::Negative {
                message: "cannot select a scope: the cluster runs an older version".to_owned(),
                hint: Some("upgrade all nodes, then run `abidectl upgrade finalize`".to_owned()),
            });
        }
    }
    Ok(scope)
}

/// A target with its scope, as in a grant: `Chat/1 in acme`.
pub(crate) fn qualified(target: &str, scope: Option<&str>) -> String {
    scope.map_or_else(|| target.to_owned(), |scope| format!("{target} in {scope}"))
}
