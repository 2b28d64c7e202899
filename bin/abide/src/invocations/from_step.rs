//! What a restart from a chosen step keeps and repeats. Start at [`plan`].

use std::collections::BTreeMap;

use abide_admin_types::plans::Reason;
use abide_terminal::{count, inline, json_lines, note};
use serde_json::json;

use super::conditions::with_ids;
use super::journal::{self, Outcome, Step};
use super::plan::page;
use super::search::Pages;
use crate::cli::{Filter, Restart};
use crate::failure::Failure;
use crate::server::Server;

/// The index of the last entry that is kept, and a warning for each effect that happens twice.
pub(super) async fn plan(server: &Server, id: &str, wanted: &str) -> Result<(u32, Vec<String>), Failure> {
    let steps = journal::load(server, id).await?.steps;
    let kept = last_kept(id, &steps, wanted)?;
    Ok((kept, steps.iter().filter(|step| kept < step.index).filter_map(repetition).collect()))
}

/// The same for each invocation of an incident, in the order in which they have failed.
pub(super) async fn plan_incident(
    server: &Server,
    Restart { filter, accept, .. }: &Restart,
    wanted: &str,
) -> Result<(Vec<(String, u32)>, Vec<String>), Failure> {
    if filter.incident.is_none() {
        return Err(Failure::Usage {
            message: "cannot use `--from` without an id or `--incident`".to_owned(),
            hint: "run `abide incidents` to see the ids of incidents".to_owned(),
        });
    }
    let filter = Filter { status: Some("failed".to_owned()), ..with_ids(server, filter.clone()).await? };
    let unwanted = unwanted(server, &filter, accept).await?;
    let mut pages = Pages::all(filter);
    let mut failed = Vec::new();
    while let Some(page) = pages.next(server).await? {
        failed.extend(
            page.into_iter()
                .map(|found| (found.invocation.modified_at, found.invocation.created_at, found.invocation.id)),
        );
    }
    failed.sort();
    let mut restarts = Vec::new();
    let mut warnings = BTreeMap::<_, usize>::new();
    for (_, _, id) in failed {
        if let Some(reason) = unwanted.get(&id) {
            let line =
                format!("skipped without `--accept {reason}`: a caller or callee was ended, dismissed or restarted");
            *warnings.entry(line).or_default() += 1;
            continue;
        }
        let lines = match plan(server, &id, wanted).await {
            Ok((kept, lines)) => {
                restarts.push((id, kept));
                lines
            }
            Err(failure @ (Failure::NotFound { .. } | Failure::Usage { .. })) => vec![format!("skipped: {failure}")],
            Err(failure) => return Err(failure),
        };
        for line in lines {
            *warnings.entry(line).or_default() += 1;
        }
    }
    let headline = format!("{} will be restarted from '{}'", count(restarts.len(), "invocation"), inline(wanted));
    let warnings = warnings.into_iter().map(|(line, times)| format!("{line}, {}", count(times, "time")));
    Ok((restarts, [headline].into_iter().chain(warnings).collect()))
}

/// The matches about whose trees a person has already decided, each with the reason.
async fn unwanted(server: &Server, filter: &Filter, accepted: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let is_decided =
        |reason: &String| [Reason::PartCancelled, Reason::PartRestarted].iter().any(|part| part.as_str() == reason);
    let mut unwanted = BTreeMap::new();
    let mut after = None;
    loop {
        let plan = page(server, "repair", filter, &[("replay", Some("false")), ("after", after.as_deref())]).await?;
        for doubt in plan.left_out {
            if let Some(reason) =
                doubt.accept.into_iter().find(|reason| is_decided(reason) && !accepted.contains(reason))
            {
                unwanted.insert(doubt.id, reason);
            }
        }
        after = plan.next;
        if after.is_none() {
            return Ok(unwanted);
        }
    }
}

/// The output of `--dry-run`.
pub(super) fn dry_run(lines: &[String], json: bool) -> String {
    if json {
        return json_lines([json!({ "repeated": lines })]);
    }
    note!("hint: to restart, repeat the command without `--dry-run`");
    if lines.is_empty() { "no finished step or call runs again\n".to_owned() } else { lines.join("\n") + "\n" }
}

/// The warning for a step whose effect happens twice if it is repeated.
fn repetition(step: &Step) -> Option<String> {
    match (&*step.kind, &step.outcome) {
        ("Run", Outcome::Succeeded(_)) => Some(format!("FINISHED, runs again: '{}'", inline(&step.name))),
        ("SetState", _) => Some(format!("FINISHED, runs again: the write of the state '{}'", inline(&step.name))),
        ("Call" | "OneWayCall", _) => Some(format!("'{}' is called again, with all its steps", inline(&step.name))),
        _ => None,
    }
}

/// The index of the last entry that the new invocation keeps, so that it repeats the wanted step.
fn last_kept(id: &str, steps: &[Step], wanted: &str) -> Result<u32, Failure> {
    let number = wanted.parse::<u32>().ok();
    let found: Vec<&Step> = steps.iter().filter(|step| step.name == wanted || Some(step.index) == number).collect();
    match found[..] {
        // The first entry is the input, which every invocation needs.
        [step] => Ok(step.index.saturating_sub(1)),
        [] => Err(Failure::NotFound {
            what: format!("step '{wanted}'"),
            hint: format!("run `abide invocations show {id}` to see the steps"),
        }),
        _ => {
            let numbers: Vec<String> = found.iter().map(|step| step.index.to_string()).collect();
            Err(Failure::Usage {
                message: format!("several steps have the name '{wanted}'"),
                hint: format!("use the number of one of them: {}", numbers.join(", ")),
            })
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn step(index: u32, name: &str) -> Step {
        Step {
            index,
            kind: "Run".to_owned(),
            name: name.to_owned(),
            begin: None,
            outcome: Outcome::Succeeded(None),
            completion: None,
            payload: None,
        }
    }

    #[test]
    fn a_step_is_selected_by_its_number_or_by_a_unique_name() {
        let steps = [step(0, ""), step(1, "a"), step(3, "b"), step(5, "b")];
        let kept = |wanted| last_kept("inv_1", &steps, wanted);
        assert_eq!(kept("a").unwrap(), 0);
        assert_eq!(kept("3").unwrap(), 2);
        assert_eq!(kept("0").unwrap(), 0);
        let unclear = kept("b").unwrap_err();
        assert!(unclear.hint().unwrap().contains("3, 5"));
        assert!(matches!(kept("c"), Err(Failure::NotFound { .. })));
    }
}
