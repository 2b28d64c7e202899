//! The doubts of plans as clients see them: their names, their facts, and the commands that resolve them.

use abide_access::Sender;
use abide_admin_types::plans::{LeftOut, Reason as Name};
use abide_inspection::plan::{Obstacle, Reason};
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

/// What the user has asked for. A command that resolves a doubt repeats it.
#[derive(Clone)]
pub(super) struct Asked {
    pub(super) is_repair: bool,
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

impl Asked {
    pub(super) fn left_out(&self, id: InvocationId, target: String, obstacles: &[Obstacle]) -> LeftOut {
        let messages: Vec<_> = obstacles.iter().map(|obstacle| obstacle.message.as_str()).collect();
        let mut accept = Vec::new();
        if obstacles.iter().all(|obstacle| obstacle.is_doubt) {
            accept = names(self.accepted.iter().copied().chain(obstacles.iter().map(|obstacle| obstacle.reason)));
        }
        LeftOut {
            id: id.to_string(),
            target,
            reason: name(obstacles[0].reason),
            message: messages.join(". "),
            commands: self.commands(id, obstacles, &accept),
            accept,
        }
    }

    fn commands(&self, id: InvocationId, obstacles: &[Obstacle], accept: &[String]) -> Vec<String> {
        let restart = |id: InvocationId, options: &str| {
            let deployment = match self.deployment {
                DeploymentChoice::Latest => String::new(),
                DeploymentChoice::Keep => " --deployment keep".to_owned(),
                DeploymentChoice::Deployment(id) => format!(" --deployment {id}"),
            };
            format!("abide invocations restart {id} {options}{deployment}")
        };
        let reason = obstacles[0].reason;
        let mut commands = Vec::new();
        if matches!(reason, Reason::NotChecked | Reason::NotFinalized | Reason::Workflow) {
            commands.push(restart(id, "--repair"));
        }
        // Only the earliest step of an invocation gets around all its doubts.
        let steps = obstacles.iter().filter_map(|obstacle| obstacle.restart_from);
        if let Some((id, step)) = steps.reduce(|first, next| if next.0 == first.0 { first.min(next) } else { first }) {
            commands.push(restart(id, &format!("--from {step} --dry-run")));
        }
        // With these two, the restart would get stuck or fail again.
        let is_futile =
            obstacles.iter().any(|obstacle| matches!(obstacle.reason, Reason::OtherSteps | Reason::RetainedFailure));
        if !accept.is_empty() && !is_futile {
            let mode = if self.is_repair { "--repair " } else { "" };
            commands.push(restart(id, &format!("{mode}--accept {}", accept.join(","))));
        }
        if !matches!(reason, Reason::Cancelled | Reason::Restarted | Reason::CallerRestarts | Reason::NotFinalized) {
            commands.push(format!("abide invocations dismiss {id}"));
        }
        commands
    }
}

/// Each name once, in the order of the alphabet.
fn names(reasons: impl IntoIterator<Item = Reason>) -> Vec<String> {
    let mut names: Vec<_> = reasons.into_iter().map(|reason| name(reason).as_str().to_owned()).collect();
    names.sort();
    names.dedup();
    names
}

fn name(reason: Reason) -> Name {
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
        Reason::NotFinalized => Name::NotFinalized,
        Reason::NotChecked => Name::NotChecked,
        Reason::OtherSteps => Name::OtherSteps,
        Reason::Workflow => Name::Workflow,
    }
}
