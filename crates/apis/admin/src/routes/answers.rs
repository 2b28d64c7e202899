//! The batch operation `answer`, which settles the trees of one shape. Start at [`Answer::carry_out`].

use abide_access::Sender;
use abide_admin_types::invocations::Succeeded;
use abide_admin_types::plans::ChoiceKind;
use abide_inspection::plan::{Answered, Decision, Repaired};
use abide_partition_client::api::InvocationInfo;
use abide_types::InvocationId;
use futures::{StreamExt as _, stream};

use super::doubts::Asked;
use super::invocations::dismiss_one;
use super::planner::planner_to_change;
use super::replays::PlannedReplays;
use super::tree_results::{Results, may_change, result_of};
use crate::context::Context;
use crate::error::AdminError;
use crate::request::Warnings;

/// The most trees whose failures are dismissed at a time.
const CONCURRENCY: usize = 32;

/// What a person has answered for a shape.
pub(super) struct Answer {
    shape: String,
    decision: Decision,
    asked: Asked,
}

impl Answer {
    /// `shape` and `kind` are those of a choice of a question.
    pub(super) fn parse(shape: Option<&str>, kind: Option<&ChoiceKind>, asked: Asked) -> Result<Self, AdminError> {
        let invalid_shape = || AdminError::Field { field: "shape", reason: "use the shape of a choice".to_owned() };
        let shape = shape.ok_or_else(invalid_shape)?;
        let (shape, way) = match shape.split_once('-') {
            Some((shape, way)) => (shape, way.parse::<usize>().ok().filter(|way| *way > 1).ok_or_else(invalid_shape)?),
            None => (shape, 1),
        };
        let decision = match kind {
            Some(ChoiceKind::StartOver) => Decision::StartOver(way - 1),
            _ if way > 1 => return Err(invalid_shape()),
            Some(ChoiceKind::Continue) => Decision::Continue,
            Some(ChoiceKind::FromStep) => Decision::FromStep,
            Some(ChoiceKind::Dismiss) => Decision::Dismiss,
            _ => {
                let reason = "use one of continue, start-over, from-step and dismiss".to_owned();
                return Err(AdminError::Field { field: "answer", reason });
            }
        };
        Ok(Self { shape: shape.to_owned(), decision, asked })
    }

    /// Settles the trees of these invocations.
    pub(super) async fn carry_out(
        self,
        context: &Context,
        sender: &Sender,
        warnings: &Warnings,
        ids: Vec<InvocationId>,
    ) -> Results {
        let may_change = |info: &InvocationInfo| may_change(context, sender, info);
        let replays = PlannedReplays::new(context, sender, warnings);
        let planner = planner_to_change(context, sender, &may_change, self.asked.clone());
        let answered = planner.answer(ids.clone(), &self.shape, self.decision, &replays).await;
        let callers = answered.iter().filter_map(|answered| answered.waiting_caller).collect();
        let finished = ids.into_iter().zip(answered).map(|(id, answered)| self.finish(context, sender, id, answered));
        let results = stream::iter(finished.collect::<Vec<_>>()).buffered(CONCURRENCY).collect().await;
        // The answer was about their callees. A caller with a doubt of its own stays an incident.
        let without_doubts = Asked { accepted: Vec::new(), ..self.asked };
        let continued = planner_to_change(context, sender, &may_change, without_doubts).repair(callers, &replays).await;
        for caller in continued {
            if let Repaired::Done { root, successor, .. } = caller {
                context.access.record_decision(sender, format!("applied to {root} as {successor}"));
            }
        }
        results
    }

    /// Dismisses the failures that the answer has made obsolete, and returns the result for the tree.
    async fn finish(
        &self,
        context: &Context,
        sender: &Sender,
        id: InvocationId,
        answered: Answered,
    ) -> (InvocationId, Result<Option<Succeeded>, AdminError>) {
        let mut result = result_of(context, sender, id, answered.result, &self.asked);
        let mut dismissed = Ok(Some(Succeeded::Id(id.to_string())));
        for obsolete in answered.obsolete {
            if let Err(error) = dismiss_one(context, sender, obsolete).await {
                dismissed = Err(error);
            }
        }
        // After a restart, a callee that could not be dismissed only stays an incident.
        if self.decision == Decision::Dismiss && matches!(result, Ok(Some(_))) {
            result = dismissed;
        }
        (id, result)
    }
}
