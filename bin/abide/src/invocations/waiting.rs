//! What the server says about the wait of an invocation. Start at [`explain`].

use abide_admin_types::error::ErrorCode;
use abide_admin_types::waiting::Chain;

use super::details::missing;
use crate::failure::Failure;
use crate::server::{Server, route};

/// Follows what an invocation waits for.
pub(crate) async fn explain(server: &Server, id: &str) -> Result<Chain, Failure> {
    let chain = server.get(&route(&["api", "v1", "invocations", id, "why"])).await;
    chain.map_err(|failure| {
        if failure.has_code(ErrorCode::InvocationNotFound) {
            missing(id)
        } else {
            failure.advise(400, "copy the complete id, which starts with inv_")
        }
    })
}
