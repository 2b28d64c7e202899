//! What the batch operations on trees of calls have in common: the rights that they need, and their results.

use abide_access::{Action, Handler, Sender, Target};
use abide_admin_types::invocations::Succeeded;
use abide_inspection::plan::Repaired;
use abide_partition_client::api::InvocationInfo;
use abide_types::InvocationId;

use super::doubts::{Asked, audit, message};
use super::invocations::restart_result;
use crate::context::Context;
use crate::error::AdminError;

/// The result for each invocation of a batch. `None` means that it was spared.
pub(super) type Results = Vec<(InvocationId, Result<Option<Succeeded>, AdminError>)>;

pub(super) fn may_change(context: &Context, sender: &Sender, info: &InvocationInfo) -> bool {
    let handler = Handler::of_invocation(&info.target, info.tenant.as_deref());
    context.access.would_allow(sender, Action::Operate, &Target::Handler(handler))
}

pub(super) fn restarted(old: InvocationId, new: InvocationId) -> Succeeded {
    Succeeded::Restarted { old_invocation_id: old.to_string(), new_invocation_id: new.to_string() }
}

/// The result for the tree of `id`, which is `None` if it was settled before. Records the accepted doubts.
pub(super) fn result_of(
    context: &Context,
    sender: &Sender,
    id: InvocationId,
    repaired: Repaired,
    asked: &Asked,
) -> Result<Option<Succeeded>, AdminError> {
    match repaired {
        Repaired::Done { root, successor, accepted } => {
            audit(context, sender, root, &accepted);
            Ok(Some(restarted(root, successor)))
        }
        Repaired::Before => Ok(None),
        Repaired::NotFound => Err(AdminError::InvocationNotFound(id)),
        Repaired::LeftOut(obstacles) => Err(AdminError::Obstacle(message(&obstacles))),
        Repaired::Changed => {
            Err(AdminError::Obstacle(format!("{id} or a call that belongs to it has changed since the question")))
        }
        Repaired::Unreadable(error) => Err(error.into()),
        Repaired::Interrupted(at, outcome) => {
            // Its callees may have been restarted.
            audit(context, sender, id, &asked.accepted);
            restart_result(at, outcome.map(|result| (None, result)))
        }
    }
}
