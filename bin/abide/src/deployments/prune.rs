//! `abide deployments prune`: shows the server's plan, and has the server remove the confirmed deployments.

use std::collections::HashSet;

use abide_admin_types::pruning::{KeptDeployments, PrunePlan, PruneResponse, UnneededDeployment};
use abide_terminal::{count, inline, json_lines, note};
use reqwest::Method;
use serde_json::json;

use crate::cli::{Cli, Prune};
use crate::failure::{Failure, confirm};
use crate::server::{Server, decode};

const PATH: &str = "/api/v1/deployments/prune";

/// Runs the command. Its output has a line for each deployment that is removed, or would be in a dry run.
pub(super) async fn run(server: &Server, options: &Prune, cli: &Cli) -> Result<String, Failure> {
    let plan: PrunePlan = server.get(&format!("{PATH}?keep={}", options.keep)).await.map_err(explain)?;
    let summary = summary(&plan, options.keep);
    let planned = plan.deployments.iter();
    if options.dry_run || plan.deployments.is_empty() {
        for line in summary {
            note!("{line}");
        }
        return Ok(show(planned, "would be removed", cli.json));
    }
    // Without a question, the output is the only list that is needed.
    let listed = planned.clone().filter(|_| !cli.yes).map(|deployment| line(deployment, "will be removed"));
    confirm(&listed.chain(summary).collect::<Vec<_>>(), cli.yes)?;

    let ids: Vec<_> = planned.clone().map(|deployment| &deployment.id).collect();
    let body = json!({"deployment_ids": ids, "keep": options.keep});
    let response = server.admin(Method::POST, PATH, Some(&body)).await.map_err(explain)?;
    let PruneResponse { removed, kept } = decode(response).await?;
    for id in kept {
        note!("{id} stays: it is now needed, on standby, or among the latest");
    }
    let removed: HashSet<_> = removed.into_iter().collect();
    let (mut removed, spared): (Vec<_>, Vec<_>) =
        plan.deployments.into_iter().partition(|deployment| removed.contains(&deployment.id));
    for deployment in &mut removed {
        deployment.address_in_use |= spared.iter().any(|other| other.address == deployment.address);
    }
    Ok(show(removed.iter(), "removed", cli.json))
}

fn explain(failure: Failure) -> Failure {
    failure.advise(503, "deployments are removed only if all partitions answer; run `abidectl status`, then try again")
}

/// What stays, and the consequences of the removal.
fn summary(plan: &PrunePlan, keep: u32) -> Vec<String> {
    let KeptDeployments { needed, standby, latest } = plan.kept;
    let mut lines = vec![format!(
        "{} to remove; keeping {needed} in use, {standby} on standby, and {latest} more among the latest {keep} of a service",
        count(plan.deployments.len(), "deployment")
    )];
    if plan.deployments.is_empty() {
        return lines;
    }
    let failures: u64 = plan.deployments.iter().map(|deployment| deployment.failures).sum();
    if failures > 0 || !plan.failures_complete {
        let number = if plan.failures_complete { failures.to_string() } else { format!("{failures} or more") };
        lines.push(format!(
            "their retained failures ({number}) stay in `abide incidents`, but can restart only on another deployment: \
             `abide invocations restart ID --deployment latest`"
        ));
    }
    if !plan.lost_handlers.is_empty() {
        lines.push(format!(
            "no other deployment has these handlers, so calls and restarts of them will fail: {}",
            plan.lost_handlers.join(", ")
        ));
    }
    lines
}

fn show<'a>(deployments: impl Iterator<Item = &'a UnneededDeployment>, outcome: &str, json: bool) -> String {
    if json {
        return json_lines(deployments.map(|UnneededDeployment { id, address, address_in_use, failures, .. }| {
            json!({
                "id": id,
                "action": "remove",
                "address": address,
                "address_in_use": address_in_use,
                "failures": failures,
            })
        }));
    }
    deployments.map(|deployment| line(deployment, outcome) + "\n").collect()
}

fn line(deployment: &UnneededDeployment, outcome: &str) -> String {
    let mut text = format!("{} ({}) {outcome}", inline(&deployment.address), deployment.id);
    if deployment.address_in_use {
        text += "; another deployment still uses this address";
    }
    match deployment.failures {
        0 => text,
        failures => format!("{text}; retained failures: {failures}"),
    }
}
