//! The doubts of plans as clients see them: their names and their facts.

use abide_access::Sender;
use abide_admin_types::plans::{self as body, Reason as Name};
use abide_inspection::plan::{LeftOut, Obstacle, Reason};
use abide_partition_client::api::DeploymentChoice;
use abide_types::InvocationId;

use crate::context::Context;
use crate::error::AdminError;

/// The reasons that a person can accept.
const DOUBTS: [Reason; 10] = [
    Reason::WentOn,
    Reason::ReadState,
    Reason::RetainedFailure,
    Reason::NotChecked,
    Reason::OtherSteps,
    Reason::NotFailed,
    Reason::Cancelled,
    Reason::PartCancelled,
    Reason::Restarted,
    Reason::PartRestarted,
];

/// What the user has asked for.
#[derive(Clone)]
pub(super) struct Asked {
    pub(super) deployment: DeploymentChoice,
    pub(super) accepted: Vec<Reason>,
}

/// Parses the names of doubts, which commas separate.
pub(super) fn parse_accepted(text: Option<&str>) -> Result<Vec<Reason>, AdminError> {
    let parse = |text: &str| {
        DOUBTS.into_iter().find(|doubt| name(*doubt).as_str() == text.trim()).ok_or_else(|| AdminError::Field {
            field: "accept",
            reason: format!("cannot accept '{text}': use one of {}", names(DOUBTS).join(", ")),
        })
    };
    text.into_iter().flat_map(|text| text.split(',')).map(parse).collect()
}

/// Records in the audit log that an invocation was restarted in spite of doubts.
pub(super) fn audit(context: &Context, sender: &Sender, id: InvocationId, accepted: &[Reason]) {
    if !accepted.is_empty() {
        let reasons = names(accepted.iter().copied()).join(",");
        context.access.record_decision(sender, format!("accepted {reasons} for {id}"));
    }
}

/// The facts of all obstacles.
pub(super) fn message(obstacles: &[Obstacle]) -> String {
    let messages: Vec<_> = obstacles.iter().map(|obstacle| obstacle.message.as_str()).collect();
    messages.join(". ")
}

impl Asked {
    pub(super) fn explain(&self, left_out: LeftOut) -> body::LeftOut {
        let LeftOut { id, target, obstacles, shape, has_caller_that_went_on, behind } = left_out;
        body::LeftOut {
            id: id.to_string(),
            target,
            reason: name(obstacles[0].reason),
            message: message(&obstacles),
            accept: names(self.doubts(&obstacles)),
            shape: shape.map(|shape| shape.to_string()),
            caller_went_on: has_caller_that_went_on,
            behind: behind.map(|id| id.to_string()),
        }
    }

    /// The reasons that a repair has to accept. Empty if it is impossible.
    pub(super) fn doubts(&self, obstacles: &[Obstacle]) -> Vec<Reason> {
        if !obstacles.iter().all(|obstacle| obstacle.is_doubt) {
            return Vec::new();
        }
        self.accepted.iter().copied().chain(obstacles.iter().map(|obstacle| obstacle.reason)).collect()
    }
}

/// Each name once, in the order of the alphabet.
pub(super) fn names(reasons: impl IntoIterator<Item = Reason>) -> Vec<String> {
    let mut names: Vec<_> = reasons.into_iter().map(|reason| name(reason).as_str().to_owned()).collect();
    names.sort();
    names.dedup();
    names
}

pub(super) fn name(reason: Reason) -> Name {
    match reason {
        Reason::Cancelled => Name::Cancelled,
        Reason::Restarted => Name::Restarted,
        Reason::CallerRestarts => Name::CallerRestarts,
        Reason::PartCancelled => Name::PartCancelled,
        Reason::PartRestarted => Name::PartRestarted,
        Reason::WentOn => Name::WentOn,
        Reason::ReadState => Name::ReadState,
        Reason::NoReplay => Name::NoReplay,
        Reason::RetainedFailure => Name::RetainedFailure,
        Reason::Gone => Name::Gone,
        Reason::NotFailed => Name::NotFailed,
        Reason::NotPermitted => Name::NotPermitted,
        Reason::TooLarge => Name::TooLarge,
        Reason::NotChecked => Name::NotChecked,
        Reason::OtherSteps => Name::OtherSteps,
        Reason::Workflow => Name::Workflow,
    }
}
