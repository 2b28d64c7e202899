//! Makes the planner of a request.

use abide_access::Sender;
use abide_inspection::plan::{Planner, Terms};
use abide_partition_client::api::{InvocationInfo, MayRead};

use super::doubts::Asked;
use crate::authorize::grant_to_change;
use crate::context::Context;

fn terms<'a>(context: &Context, may_read: MayRead<'a>) -> Terms<'a> {
    Terms::new(may_read, context.schema())
}

pub(super) fn planner<'a>(context: &'a Context, may_read: MayRead<'a>) -> Planner<'a> {
    Planner::new(context.engine.partitions(), terms(context, may_read))
}

pub(super) fn planner_for<'a>(context: &'a Context, may_read: MayRead<'a>, asked: Asked) -> Planner<'a> {
    let terms = Terms { deployment: asked.deployment, accepted: asked.accepted, ..terms(context, may_read) };
    Planner::new(context.engine.partitions(), terms)
}

/// Like [`planner_for`], for a request that changes the invocations which `may_change` allows.
pub(super) fn planner_to_change<'a>(
    context: &'a Context,
    sender: &'a Sender,
    may_change: MayRead<'a>,
    asked: Asked,
) -> Planner<'a> {
    let missing_grant = Box::new(move |info: &InvocationInfo| grant_to_change(context, sender, info));
    let terms =
        Terms { missing_grant, deployment: asked.deployment, accepted: asked.accepted, ..terms(context, may_change) };
    Planner::new(context.engine.partitions(), terms)
}
