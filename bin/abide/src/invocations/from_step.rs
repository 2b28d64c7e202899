//! What a restart from a chosen step keeps and repeats. Start at [`plan`].

use std::collections::{BTreeMap, BTreeSet};

use abide_admin_types::plans::Reason;
use abide_terminal::{count, inline, json_lines};
use serde_json::json;

use super::conditions::with_ids;
use super::journal::{self, Outcome, Step};
use super::plan::{Fate, RandomValues, STEPS_MAX, page};
use super::search::Pages;
use crate::cli::{Filter, Restart};
use crate::failure::Failure;
use crate::server::Server;

/// What restarts from a step would do.
#[derive(Default)]
pub(super) struct Preview {
    /// The id of each invocation, with the index of the last entry that it keeps.
    pub(super) restarts: Vec<(String, u32)>,
    /// A warning for each effect that happens twice. For an incident, a headline comes first.
    repeated: Vec<String>,
    /// The number of kept and of retried steps by their names.
    steps: BTreeMap<(Fate, String), usize>,
    random_values: BTreeSet<RandomValues>,
    has_written_state: bool,
}

impl Preview {
    /// Adds the restart of an invocation from the `wanted` step. Returns its warnings.
    async fn add(&mut self, server: &Server, id: &str, wanted: &str) -> Result<Vec<String>, Failure> {
        let steps = journal::load(server, id).await?.steps;
        let kept = last_kept(id, &steps, wanted)?;
        for mut key in steps.iter().filter_map(|step| fate_of(step, kept)) {
            let named = self.steps.keys().filter(|(fate, _)| *fate == key.0).count();
            if named >= STEPS_MAX && !self.steps.contains_key(&key) {
                "further steps".clone_into(&mut key.1);
            }
            *self.steps.entry(key).or_default() += 1;
        }
        self.random_values.insert(if kept > 0 { RandomValues::Same } else { RandomValues::New });
        self.has_written_state |= steps.iter().any(|step| step.kind == "SetState");
        self.restarts.push((id.to_owned(), kept));
        Ok(steps.iter().filter(|step| kept < step.index).filter_map(repetition).collect())
    }

    fn has_retried_steps(&self) -> bool {
        self.steps.keys().any(|(fate, _)| *fate == Fate::Retried)
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = self.repeated.clone();
        if lines.is_empty() {
            lines.push("no finished step or call runs again".to_owned());
        }
        for ((fate, name), times) in &self.steps {
            lines.push(format!("{}: {name}, {}", fate.label(), count(*times, "time")));
        }
        if self.has_written_state {
            lines.push("the state stays as it is now, so the handler can take other steps than before".to_owned());
        }
        let prefix = if self.random_values.len() > 1 { "for some, " } else { "" };
        lines.extend(
            self.random_values.iter().map(|values| format!("{prefix}{}", values.sentence(self.has_retried_steps()))),
        );
        lines
    }

    /// The output of `--dry-run`.
    pub(super) fn output(&self, json: bool) -> String {
        if !json {
            return self.lines().join("\n") + "\n";
        }
        let steps = |wanted: Fate| {
            let steps = self.steps.iter().filter(|((fate, _), _)| *fate == wanted);
            Vec::from_iter(steps.map(|((_, name), count)| json!({ "step": name, "count": count })))
        };
        // New values for any of the invocations count for all.
        let random_values = self.random_values.last().copied();
        json_lines([json!({
            "repeated": self.repeated,
            "kept": steps(Fate::Kept),
            "retried": steps(Fate::Retried),
            "keeps_random_values": random_values.map(|values| values == RandomValues::Same),
            "random_values": random_values.map(|values| values.sentence(self.has_retried_steps())),
        })])
    }
}

/// Plans the restart of one invocation.
pub(super) async fn plan(server: &Server, id: &str, wanted: &str) -> Result<Preview, Failure> {
    let mut preview = Preview::default();
    preview.repeated = preview.add(server, id, wanted).await?;
    Ok(preview)
}

/// The same for each invocation of an incident, in the order in which they have failed.
pub(super) async fn plan_incident(
    server: &Server,
    Restart { filter, accept, .. }: &Restart,
    wanted: &str,
) -> Result<Preview, Failure> {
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
    plan_all(server, failed.into_iter().map(|(_, _, id)| id).collect(), &unwanted, wanted).await
}

/// The same for some invocations. It skips the `unwanted` ones, each of which has its reason.
pub(super) async fn plan_all(
    server: &Server,
    ids: Vec<String>,
    unwanted: &BTreeMap<String, String>,
    wanted: &str,
) -> Result<Preview, Failure> {
    let mut preview = Preview::default();
    let mut warnings = BTreeMap::<_, usize>::new();
    for id in ids {
        if let Some(reason) = unwanted.get(&id) {
            let fact = if reason == Reason::WentOn.as_str() {
                "a caller may have compensated"
            } else {
                "a caller or callee was ended, dismissed or restarted"
            };
            let line = format!("skipped without `--accept {reason}`: {fact}");
            *warnings.entry(line).or_default() += 1;
            continue;
        }
        let lines = match preview.add(server, &id, wanted).await {
            Ok(lines) => lines,
            Err(failure @ (Failure::NotFound { .. } | Failure::Usage { .. })) => vec![format!("skipped: {failure}")],
            Err(failure) => return Err(failure),
        };
        for line in lines {
            *warnings.entry(line).or_default() += 1;
        }
    }
    let headline =
        format!("{} will be restarted from '{}'", count(preview.restarts.len(), "invocation"), inline(wanted));
    let warnings = warnings.into_iter().map(|(line, times)| format!("{line}, {}", count(times, "time")));
    preview.repeated = [headline].into_iter().chain(warnings).collect();
    Ok(preview)
}

/// The matches about whose trees a person or a caller has already decided, each with the reason.
async fn unwanted(server: &Server, filter: &Filter, accepted: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let is_decided =
        |reason: &String| [Reason::PartCancelled, Reason::PartRestarted].iter().any(|part| part.as_str() == reason);
    let mut unwanted = BTreeMap::new();
    let mut after = None;
    loop {
        let plan = page(server, "repair", filter, &[("replay", Some("false")), ("after", after.as_deref())]).await?;
        for doubt in plan.left_out {
            let by_caller = doubt.caller_went_on.then(|| Reason::WentOn.as_str().to_owned());
            let mut reasons = doubt.accept.into_iter().filter(is_decided).chain(by_caller);
            if let Some(reason) = reasons.find(|reason| !accepted.contains(reason)) {
                unwanted.insert(doubt.id, reason);
            }
        }
        after = plan.next;
        if after.is_none() {
            return Ok(unwanted);
        }
    }
}

/// The fate and the name of a step that is kept or retried. [`repetition`] covers the others.
fn fate_of(step: &Step, last_kept: u32) -> Option<(Fate, String)> {
    let name = if step.name.is_empty() { format!("step {}", step.index) } else { format!("'{}'", inline(&step.name)) };
    let is_kept = step.index <= last_kept;
    match (&*step.kind, step.outcome) {
        ("Run", Outcome::Open) => Some((Fate::Retried, name)),
        ("Run", Outcome::Failed(_)) if !is_kept => Some((Fate::Retried, name)),
        _ if !is_kept => None,
        (_, Outcome::Failed(_)) => Some((Fate::Kept, format!("the failure of {name}"))),
        ("Run" | "Call" | "OneWayCall", _) => Some((Fate::Kept, name)),
        ("GetEagerState" | "GetLazyState", _) => Some((Fate::Kept, format!("the old value of the state {name}"))),
        _ => None,
    }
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
