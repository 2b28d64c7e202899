//! The doubts of plans as clients see them: their names, their facts, and the commands that resolve them.

use abide_access::Sender;
use abide_admin_types::plans::{self as body, ChoiceKind, Reason as Name};
use abide_inspection::plan::{Choice, LeftOut, Obstacle, Reason};
use abide_partition_client::api::DeploymentChoice;
use abide_types::{InvocationId, ServiceKind};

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
        let LeftOut { id, target, obstacles, choices, shape, has_caller_that_went_on, behind } = left_out;
        let doubts = self.doubts(&obstacles);
        // A script may run the first choice.
        let show = (!choices.is_empty()).then(|| show(id));
        let offers = choices.into_iter().map(|choice| self.offer(choice, id, &doubts));
        let choices: Vec<_> = show.into_iter().chain(offers).collect();
        body::LeftOut {
            id: id.to_string(),
            target,
            reason: name(obstacles[0].reason),
            message: message(&obstacles),
            accept: names(doubts),
            commands: choices.iter().map(|choice| choice.command.clone()).collect(),
            choices,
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

    /// The choice for the tree of one invocation.
    pub(super) fn offer(&self, choice: Choice, matched: InvocationId, doubts: &[Reason]) -> body::Choice {
        let (kind, id, step) = match choice {
            Choice::Repair => (ChoiceKind::Repair, matched, None),
            Choice::RepairCallee(id) => (ChoiceKind::Repair, id, None),
            Choice::Continue => (ChoiceKind::Continue, matched, None),
            Choice::StartOver(id, _) => (ChoiceKind::StartOver, id, None),
            Choice::FromStep(id, step) => (ChoiceKind::FromStep, id, Some(step)),
            Choice::Dismiss => (ChoiceKind::Dismiss, matched, None),
        };
        let command = self.command(choice, id, doubts);
        body::Choice { kind, id: id.to_string(), step, command, description: description(choice).to_owned() }
    }

    /// Only a repair asks for confirmation, so the other restarts are offered as dry runs.
    fn command(&self, choice: Choice, id: InvocationId, doubts: &[Reason]) -> String {
        let options = match choice {
            Choice::Dismiss => return format!("abide invocations dismiss {id}"),
            Choice::Repair | Choice::RepairCallee(_) => "--repair".to_owned(),
            Choice::Continue => format!("--repair --accept {}", names(doubts.iter().copied()).join(",")),
            Choice::FromStep(_, step) => format!("--from {step} --dry-run"),
            Choice::StartOver(_, ServiceKind::Workflow) => "--from 0 --dry-run".to_owned(),
            Choice::StartOver(..) if doubts.contains(&Reason::Restarted) => "--accept restarted --dry-run".to_owned(),
            Choice::StartOver(..) => "--dry-run".to_owned(),
        };
        format!("abide invocations restart {id} {options}{}", self.deployment_option())
    }

    /// Empty for the default, and otherwise begins with a space.
    pub(super) fn deployment_option(&self) -> String {
        match self.deployment {
            DeploymentChoice::Latest => String::new(),
            DeploymentChoice::Keep => " --deployment keep".to_owned(),
            DeploymentChoice::Deployment(id) => format!(" --deployment {id}"),
        }
    }
}

/// The choice that changes nothing.
pub(super) fn show(id: InvocationId) -> body::Choice {
    body::Choice {
        kind: ChoiceKind::Show,
        id: id.to_string(),
        step: None,
        command: format!("abide invocations show {id}"),
        description: "see its steps before you choose".to_owned(),
    }
}

fn description(choice: Choice) -> &'static str {
    match choice {
        Choice::Repair => "plan a repair of the whole tree; remove any obstacle first",
        Choice::RepairCallee(_) => "plan the repair of the failed call alone, which keeps its payment keys",
        Choice::Continue => {
            "continue with the same payment keys; earlier steps count as done, even if the handler has undone them"
        }
        Choice::StartOver(..) | Choice::FromStep(_, 0 | 1) => {
            "start over with new payment keys, but only if the finished steps were undone, which an alert or a clean-up \
             does not do; the failed step may have taken effect"
        }
        Choice::FromStep(..) => {
            "repeat that step and all later ones; earlier steps count as done, even if the handler has undone them"
        }
        Choice::Dismiss => "dismiss the failure, if the work is no longer wanted or you finish it by hand",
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
        Reason::NotFinalized => Name::NotFinalized,
        Reason::NotChecked => Name::NotChecked,
        Reason::OtherSteps => Name::OtherSteps,
        Reason::Workflow => Name::Workflow,
    }
}
