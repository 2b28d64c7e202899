//! The progress and the result of a recovery as text. Start at [`progress`] and [`result`].

use std::collections::BTreeMap;

use abide_recovery::{Progress, Recovered, best_server};
use abide_rpc::proto::recovery::{LostCall, MetadataHolding, MetadataSurvey, RecoveryPlan, StrandedInvocation};
use abide_terminal::inline;

use crate::output::count;

/// The server from which `plan` recovers the metadata, if it has to.
pub(super) fn metadata_source(plan: &RecoveryPlan) -> Option<(&MetadataHolding, &MetadataSurvey)> {
    let survey = plan.metadata.as_ref().filter(|survey| !survey.quorum)?;
    Some((best_server(survey)?, survey))
}

pub(super) const NOTHING: &str = "Nothing to recover: the metadata has a majority, and all partitions serve.";
/// The number of invocations that are named for each missing deployment.
const STRANDED_MAX: usize = 20;

fn add_nodes(running: usize, needed: u32) -> String {
    let more = count((needed as usize).saturating_sub(running), "more node");
    let start =
        format!("start {more} for the write quorum of {needed}; an empty disk and the name of a lost node will do");
    match running {
        0 => start,
        _ => format!("{start}. Or accept fewer copies with `abidectl config set --replication {running}`"),
    }
}

pub(super) fn progress(progress: &Progress) -> String {
    match progress {
        Progress::Returned(names) => {
            format!("the plan was not carried out, because nodes have returned: {}", names.join(", "))
        }
        Progress::PlanChanged => "the plan has changed, and needs another confirmation".to_owned(),
        Progress::Restarting(names) => format!(
            "waiting for the restart of {}; start each node when it has exited, unless a supervisor does so",
            names.join(", ")
        ),
        Progress::Preparing => "preparing the recovery of the partitions".to_owned(),
        Progress::NeedsNodes { running, needed } => format!("waiting for nodes: {}", add_nodes(*running, *needed)),
        Progress::Partitions { count: number, example, waits_for } => {
            format!("waiting for {}; partition {example}: {waits_for}", count(*number, "partition"))
        }
        Progress::Searching { percent } => format!("looking for invocations that wait for lost results: {percent} %"),
        Progress::Retrying(reason) => format!("trying again: {reason}"),
    }
}

/// What lets a recovery continue that has timed out. Repeating the command alone would not.
pub(super) fn remedy(progress: &Progress) -> &'static str {
    match progress {
        Progress::Restarting(_) => {
            "start these nodes, or read in their logs why they cannot join. Each needs a metadata server that runs in its \
             `metadata-client.addresses`. Then run `abidectl recover` again"
        }
        Progress::NeedsNodes { .. } => "start the nodes, and then run `abidectl recover` again",
        Progress::Partitions { .. } | Progress::Preparing => {
            "`abidectl status` and the logs of the nodes name the cause. Remove it, or stop a node that cannot \
             finish its start. Then run `abidectl recover` again"
        }
        Progress::Retrying(_) | Progress::Returned(_) | Progress::PlanChanged | Progress::Searching { .. } => {
            "remove the cause of this error, or set `--address` to another node. Then run `abidectl recover` again"
        }
    }
}

/// What was done, and what is left for the operator.
pub(super) fn result(recovered: &Recovered) -> Vec<String> {
    let mut lines =
        Vec::from_iter(recovered.metadata_from.iter().map(|name| format!("Recovered the metadata from {name}.")));
    if !recovered.partitions.is_empty() {
        lines.push(format!("Recovered {}.", count(recovered.partitions.len(), "partition")));
    }
    let serves = "All partitions serve. `abidectl status` shows when they have all their copies again.";
    lines.push(if lines.is_empty() { NOTHING } else { serves }.to_owned());
    lines.extend(replacements(&recovered.last));
    if recovered.metadata_from.is_some() && !recovered.last.missing.is_empty() {
        lines.push(before_return(&recovered.last));
    }
    lines.extend(lost_calls(&recovered.lost_calls));
    lines.extend(stranded(&recovered.stranded));
    lines
}

/// What a missing node needs to find out that its metadata was replaced. It does not look for a survivor that has moved.
fn before_return(plan: &RecoveryPlan) -> String {
    let server = plan.metadata.as_ref().and_then(best_server);
    let address = server.map_or("the address of a metadata server", |server| &server.address);
    let name = server.map_or("that server", |server| &server.name);
    format!(
        "A node that returns with its disk can form a second cluster. To prevent that, list {address} in its \
         `metadata-client.addresses`, and start it while {name} runs."
    )
}

/// How to bring the missing nodes back.
pub(super) fn replacements(plan: &RecoveryPlan) -> Vec<String> {
    let advice = plan.missing.iter().map(|node| {
        let name = &node.name;
        if node.is_name_taken {
            format!(
                "Start {name} again. If its disk is lost, first run `abidectl nodes remove {name} --force --replace`."
            )
        } else {
            format!("Start {name} again, with an empty disk if its own is lost.")
        }
    });
    advice.collect()
}

fn lost_calls(calls: &[LostCall]) -> Vec<String> {
    if calls.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![
        "These invocations wait for a call or a result that is lost. Their callees may have had effects. \
         To end them, run:"
            .to_owned(),
    ];
    let commands =
        calls.iter().map(|call| format!("  abide invocations cancel {}  # {}", call.caller, inline(&call.target)));
    lines.extend(commands);
    lines
}

fn stranded(invocations: &[StrandedInvocation]) -> Vec<String> {
    let mut by_deployment: BTreeMap<&str, Vec<&StrandedInvocation>> = BTreeMap::new();
    for invocation in invocations {
        by_deployment.entry(&invocation.deployment).or_default().push(invocation);
    }
    let mut lines = Vec::new();
    for (deployment, pinned) in by_deployment {
        lines.push(format!(
            "These invocations cannot continue, because their deployment {deployment} is not registered:"
        ));
        lines
            .extend(pinned.iter().take(STRANDED_MAX).map(|found| format!("  {}  {}", found.id, inline(&found.target))));
        if pinned.len() > STRANDED_MAX {
            lines.push(format!("  and {} more, which `--json` lists", pinned.len() - STRANDED_MAX));
        }
        lines.push("Register the same code again, which gives it a new ID. Then move them to its URL:".to_owned());
        lines.push(format!("  abide deployments move {deployment} --to URL --resume --force"));
    }
    lines
}
