//! Makes the planner of a request.

use abide_inspection::plan::{Planner, Terms};
use abide_partition_client::api::MayRead;
use abide_types::Feature;

use super::doubts::Asked;
use crate::context::Context;

fn terms<'a>(context: &Context, may_read: MayRead<'a>) -> Terms<'a> {
    Terms::new(may_read, context.engine.has(Feature::Repairs), context.schema())
}

pub(super) fn planner<'a>(context: &'a Context, may_read: MayRead<'a>) -> Planner<'a> {
    Planner::new(context.engine.partitions(), terms(context, may_read))
}

pub(super) fn planner_for<'a>(context: &'a Context, may_read: MayRead<'a>, asked: Asked) -> Planner<'a> {
    let terms = Terms { deployment: asked.deployment, accepted: asked.accepted, ..terms(context, may_read) };
    Planner::new(context.engine.partitions(), terms)
}
