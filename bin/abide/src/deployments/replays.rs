//! `abide deployments check` and `move`. They page through the invocations, and print each result when it arrives.

use abide_terminal::{Answer, confirm, count, json_lines, note};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::traffic::Traffic;
use crate::cli::{Check, Cli, Filter, Move};
use crate::failure::Failure;
use crate::invocations::Pages;
use crate::progress::Progress;
use crate::server::{Server, route};

/// The most invocations in one request.
const BATCH: usize = 100;

#[derive(Deserialize)]
struct Results {
    results: Vec<Replayed>,
}

#[derive(Serialize, Deserialize)]
struct Replayed {
    invocation_id: String,
    target: Option<String>,
    verdict: String,
    #[serde(default)]
    other_result: bool,
    step: Option<u32>,
    reason: Option<String>,
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moved: Option<bool>,
}

/// The numbers of results.
#[derive(Default)]
struct Counts {
    /// Compatible and, in a move, moved.
    passed: usize,
    /// Compatible and completed, but the result would differ now.
    other_results: usize,
    incompatible: usize,
    others: usize,
}

pub(super) async fn check(
    server: &Server,
    traffic: &Traffic,
    options: &Check,
    json: bool,
) -> Result<String, Failure> {
    let candidate = traffic.find(&options.deployment)?;
    let status = [
        (options.completed_only, "completed"),
        (options.unfinished_only, "unfinished"),
    ];
    let filter = Filter {
        status: status
            .iter()
            .find(|(is_set, _)| *is_set)
            .map(|(_, it)| (*it).to_owned()),
        on: options
            .from
            .as_ref()
            .map(|from| traffic.find(from).map(|it| it.id.clone()))
            .transpose()?,
        ..Filter::default()
    };
    let mut all = Vec::new();
    for service in &candidate.services {
        let service = Some(service.name.clone());
        all.push(
            Pages::count(
                server,
                Filter {
                    service,
                    ..filter.clone()
                },
            )
            .await?,
        );
    }
    let path = route(&["api", "v1", "deployments", &candidate.id, "replays"]);
    let Counts {
        passed,
        other_results,
        incompatible,
        others,
    } = replay(server, &path, json!({}), all, json).await?;
    let mut summary = format!("{passed} compatible, {incompatible} incompatible, {others} unknown");
    if 0 < other_results {
        summary += &format!("; {other_results} completed with a result that would differ now");
    }
    if 0 < incompatible + others {
        let hint = "to debug one, run `abide invocations export ID > FILE` and `abide invocations replay FILE --at URL`";
        return Err(Failure::Negative {
            message: summary,
            hint: Some(hint.to_owned()),
        });
    }
    if passed + other_results == 0 {
        note!("nothing was checked: these services have no stored journals");
    }
    Ok(if json { String::new() } else { summary + "\n" })
}

pub(super) async fn move_all(
    server: &Server,
    traffic: &Traffic,
    options: &Move,
    cli: &Cli,
) -> Result<String, Failure> {
    let (from, to) = (traffic.find(&options.from)?, traffic.find(&options.to)?);
    let filter = Filter {
        status: Some("unfinished".to_owned()),
        on: Some(from.id.clone()),
        ..Filter::default()
    };
    let pages = Pages::count(server, filter).await?;
    let invocations = count(pages.count as usize, "unfinished invocation");
    note!(
        "checking {invocations} of {} against {}",
        from.address,
        to.address
    );
    let plan = "invocations that wait for an awakeable will move too, although the check cannot detect inserted awakeables";
    if options.force && !options.dry_run && !confirm(&[plan.to_owned()], &Answer::Yes, cli.yes) {
        return Err(Failure::NotConfirmed);
    }
    let path = route(&["api", "v1", "deployments", &to.id, "moves"]);
    let body =
        json!({"dry_run": options.dry_run, "force": options.force, "resume": options.resume});
    let Counts {
        passed,
        incompatible,
        others,
        ..
    } = replay(server, &path, body, vec![pages], cli.json).await?;
    let verb = if options.dry_run {
        "would move"
    } else {
        "moved"
    };
    let summary = format!("{passed} of {} {verb}", passed + incompatible + others);
    if 0 < incompatible + others {
        return Err(Failure::Negative {
            message: format!(
                "{summary}; {incompatible} incompatible, {others} with another reason"
            ),
            hint: Some(format!(
                "keep {} running until the others have moved or completed",
                from.address
            )),
        });
    }
    Ok(if cli.json {
        String::new()
    } else {
        summary + "\n"
    })
}

/// Prints all results as JSON, or those that have not passed as text.
async fn replay(
    server: &Server,
    path: &str,
    mut body: Value,
    all: Vec<Pages>,
    json: bool,
) -> Result<Counts, Failure> {
    let mut progress = Progress::of(all.iter().map(|pages| pages.count).sum());
    let mut counts = Counts::default();
    for mut pages in all {
        while let Some(page) = pages.next(server).await? {
            for batch in page.chunks(BATCH) {
                // Completed invocations can have outlived their journals.
                let ids = batch
                    .iter()
                    .filter(|it| 0 < it.journal_size)
                    .map(|it| it.id.clone());
                body["invocation_ids"] = ids.collect();
                let Results { mut results } =
                    server.persistently(Method::POST, path, Some(&body)).await?;
                results.retain(|result| result.target.is_some());
                let failed: String = results.iter().filter_map(|it| counts.add(it)).collect();
                let output = if json {
                    json_lines(results.iter().map(|it| json!(it)))
                } else {
                    failed
                };
                progress.add(batch.len(), &output)?;
            }
        }
    }
    Ok(counts)
}

impl Counts {
    /// Returns a line for a result that has not passed.
    fn add(&mut self, result: &Replayed) -> Option<String> {
        let verdict = match (&*result.verdict, result.moved) {
            _ if result.other_result => {
                self.other_results += 1;
                return None;
            }
            ("compatible", None | Some(true)) => {
                self.passed += 1;
                return None;
            }
            ("compatible", Some(false)) => "not moved",
            (verdict, _) => verdict,
        };
        *(if verdict == "incompatible" {
            &mut self.incompatible
        } else {
            &mut self.others
        }) += 1;
        let [target, reason] =
            [&result.target, &result.reason].map(|it| it.as_deref().unwrap_or_default());
        let reason = reason.lines().next().unwrap_or_default();
        Some(format!(
            "{} {target} {verdict}: {reason}\n",
            result.invocation_id
        ))
    }
}
