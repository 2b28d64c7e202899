//! `--shape`: answers the question of a repair for all trees of calls with one shape. Start at [`answer`].

use abide_admin_types::batches::BatchOperation;
use abide_admin_types::invocations::Succeeded;
use abide_admin_types::plans::{Answer, ChoiceKind, Question, Reason};
use abide_terminal::{count, json_lines, note, report};
use serde_json::json;

use super::change::{Action, ERRORS_MAX, post_batch, read_plan};
use super::conditions::with_ids;
use super::details::Invocation;
use super::names::{Purpose, resolve};
use super::plan::{Matches, Terms};
use super::question_texts::{effects, label, text};
use super::questions::{Questions, facts, sentence};
use super::restarts::restart_from_step;
use crate::cli::{Cli, Filter, Restart, RestartAnswer, Selection};
use crate::deployments::names::chosen;
use crate::failure::{Failure, confirm};
use crate::progress::Progress;
use crate::server::Server;

/// The most trees in one request. The server finishes a request even if this program is interrupted.
const BATCH: usize = 250;

/// The answer that a command line gives.
struct Given<'a> {
    shape: &'a str,
    kind: ChoiceKind,
    /// The command line, if it has `--from`.
    from: Option<&'a Restart>,
    terms: Terms<'a>,
    /// Whether `--answer` accepts all doubts of the question.
    accepts_all: bool,
    is_dry_run: bool,
}

/// Runs `abide invocations restart --shape`.
pub(super) async fn restart(
    server: &Server,
    options: &Restart,
    shape: &str,
    terms: Terms<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    let accepts_all = options.answer == Some(RestartAnswer::Continue);
    let kind = match &options.from {
        _ if options.repair || accepts_all => ChoiceKind::Continue,
        Some(_) => ChoiceKind::FromStep,
        None => ChoiceKind::StartOver,
    };
    let from = options.from.as_ref().and(Some(options));
    let given = Given { shape, kind, from, terms, accepts_all, is_dry_run: options.dry_run };
    answer(server, &matches(server, options.id.as_ref(), &options.filter).await?, &given, cli).await
}

/// Runs `abide invocations dismiss --shape`.
pub(super) async fn dismiss(
    server: &Server,
    selection: &Selection,
    shape: &str,
    deployment: Option<&str>,
    cli: &Cli,
) -> Result<String, Failure> {
    if selection.ids.len() > 1 {
        let hint = "use one id, or a filter such as `--incident`".to_owned();
        return Err(Failure::Usage { message: "cannot use `--shape` with several ids".to_owned(), hint });
    }
    let deployment = chosen(server, deployment).await?;
    let terms = Terms { deployment: deployment.as_deref(), accept: None };
    let given = Given { shape, kind: ChoiceKind::Dismiss, from: None, terms, accepts_all: false, is_dry_run: false };
    answer(server, &matches(server, selection.ids.first(), &selection.filter).await?, &given, cli).await
}

async fn matches(server: &Server, name: Option<&String>, filter: &Filter) -> Result<Matches, Failure> {
    let Some(name) = name else {
        return Ok(Matches::of(with_ids(server, filter.clone()).await?));
    };
    let id = resolve(server, name, filter.scope.as_deref(), Purpose::Change).await?;
    Ok(Matches::only(&Invocation::load(server, &id).await?))
}

async fn answer(server: &Server, matches: &Matches, given: &Given<'_>, cli: &Cli) -> Result<String, Failure> {
    // A plan has no question about the doubts that are accepted, and none about cancelled invocations without that.
    let cancelled = Reason::Cancelled.as_str();
    let accept = given.terms.accepts(cancelled).then_some(cancelled);
    let plan = read_plan(server, Action::Repair(Terms { accept, ..given.terms }), matches, cli).await?;
    let (shape, _) = given.shape.split_once('-').unwrap_or((given.shape, ""));
    let Some(question) = plan.questions.get(shape) else {
        let message = format!("the question {shape} has no failures: they were answered before, or have changed");
        let rest = plan.questions.lines();
        return Ok(if cli.json {
            json_lines([
                json!({ "shape": given.shape, "trees": 0, "message": message, "questions": plan.questions.json() }),
            ])
        } else {
            [vec![message], rest].concat().join("\n") + "\n"
        });
    };
    // The question leaves it to the user to name the step.
    if let Some(options) = given.from.filter(|_| !question.repeated.is_empty()) {
        return restart_from_step(server, options, Some(in_order(question)), given.terms, cli).await;
    }
    let answer = given.find(question, &plan.questions)?;
    let lines = announce(question, answer);
    if given.is_dry_run && cli.json {
        let answer = plan.questions.answer_json(question, answer);
        return Ok(json_lines([json!({ "shape": given.shape, "trees": question.trees.len(), "answer": answer })]));
    } else if given.is_dry_run {
        return Ok(lines.join("\n") + "\n");
    }
    confirm(&lines, cli.yes)?;
    send(server, question, given, cli).await
}

impl Given<'_> {
    /// The choice of the question that this command line stands for.
    fn find<'q>(&self, question: &'q Question, all: &Questions) -> Result<&'q Answer, Failure> {
        let is_given = |answer: &&Answer| {
            let step = answer.step.map(|step| step.to_string());
            answer.kind == self.kind
                && answer.shape.as_deref() == Some(self.shape)
                && step.as_ref() == self.from.and_then(|options| options.from.as_ref())
        };
        let has_accepted = self.kind != ChoiceKind::Continue
            || self.accepts_all
            || question.accept.iter().all(|reason| self.terms.accepts(reason));
        question.choices.iter().find(is_given).filter(|_| has_accepted).ok_or_else(|| Failure::Usage {
            message: format!("this command does not answer the question {}", question.shape),
            hint: [facts(question), all.answers(question)].concat().join("\n"),
        })
    }

    fn past_tense(&self) -> &'static str {
        match self.kind {
            ChoiceKind::Continue => "continued",
            ChoiceKind::StartOver => "started over",
            ChoiceKind::Dismiss => "dismissed",
            _ => "restarted",
        }
    }
}

/// What the user has to know before the answer is carried out.
fn announce(question: &Question, answer: &Answer) -> Vec<String> {
    let mut lines = facts(question);
    lines.push(sentence(&format!("{} Your answer: {}", text(question), label(question, answer))));
    lines.push(format!("This {}.", sentence(&effects(question, answer))));
    let repeated = answer.repeated.iter().map(|step| step.count as usize).sum::<usize>() * question.trees.len();
    if repeated > 0 {
        lines.push(format!("In total, {} can run again.", count(repeated, "finished step")));
    }
    lines
}

/// One id for each tree, in the order in which they have to be restarted.
fn in_order(question: &Question) -> Vec<String> {
    let mut trees = Vec::from_iter(&question.trees);
    trees.sort_by_key(|tree| tree.rank);
    trees.into_iter().map(|tree| tree.id.clone()).collect()
}

async fn send(server: &Server, question: &Question, given: &Given<'_>, cli: &Cli) -> Result<String, Failure> {
    let trees = in_order(question);
    let doubts = given.terms.accept.into_iter().chain(question.accept.iter().map(String::as_str));
    let all_doubts = Vec::from_iter(doubts).join(",");
    let accept = if given.accepts_all { Some(all_doubts.as_str()) } else { given.terms.accept };
    let mut progress = Progress::of(trees.len() as u64);
    let mut changed = Vec::new();
    let mut failed = Vec::new();
    for batch in trees.chunks(BATCH) {
        let body = json!({
            "invocation_ids": batch,
            "shape": given.shape,
            "answer": given.kind,
            "deployment": given.terms.deployment,
            "accept": accept,
        });
        let result = post_batch(server, BatchOperation::Answer, &body).await?;
        changed.extend(result.succeeded);
        failed.extend(result.failed);
        progress.add(batch.len(), "")?;
    }
    failed.iter().take(ERRORS_MAX).for_each(|failure| report(&failure.error, None));
    let settled_before = trees.len() - changed.len() - failed.len();
    if settled_before > 0 {
        note!("skipped {} that another command had restarted", count(settled_before, "failed call"));
    }
    let done = if cli.json {
        let new_ids = Vec::from_iter(changed.iter().filter_map(new_id));
        let summary = json!({ "shape": given.shape, "answer": given.kind, "trees": changed.len(), "new_invocation_ids": new_ids });
        json_lines([summary])
    } else {
        format!("{} {}\n", count(changed.len(), "failed call"), given.past_tense())
    };
    match failed.len() {
        0 => Ok(done),
        failed => Err(Failure::Partial { done, what: "failed calls", failed, total: trees.len() }),
    }
}

fn new_id(changed: &Succeeded) -> Option<&String> {
    match changed {
        Succeeded::Restarted { new_invocation_id, .. } => Some(new_invocation_id),
        Succeeded::Id(_) => None,
    }
}
