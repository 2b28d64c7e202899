//! `abidectl nodes confirm-move`.

use abide_rpc::proto::recovery::MoveConfirmation;
use serde_json::json;

use crate::client::Node;
use crate::failure::Failure;
use crate::output::json_lines;

/// Lets the connected node continue at its new address. Succeeds if it does not wait, so that scripts can repeat it.
pub(crate) async fn run(node: &Node, json: bool) -> Result<String, Failure> {
    let moved = node.reply(node.recovery().confirm_move(MoveConfirmation::default()).await)?.node;
    if json {
        let former_address = moved.map(|moved| moved.former_address);
        return Ok(json_lines([json!({ "confirmed": former_address.is_some(), "former_address": former_address })]));
    }
    Ok(match moved {
        Some(moved) => format!("{} has moved from {} to {}\n", moved.name, moved.former_address, moved.address),
        None => format!("the node at {} does not wait for a confirmation\n", node.address()),
    })
}
