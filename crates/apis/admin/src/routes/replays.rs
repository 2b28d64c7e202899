//! Replays journals against a deployment, and moves the invocations that pass.
//!
//! A request has few invocations, and clients page through the others, so that the server stores no job.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_access::Sender;
use abide_admin_types::replays::{MoveObstacle, ReplayResult, ReplayResults, VerdictName};
use abide_inspection::inspect::{Detail, Inspected, inspect};
use abide_inspection::plan::{ReadRecording, Replayer, UnreadRecording};
use abide_journal_check::{
    Doubts, Facts, HandlerType, OfferedHandler, TIMED_OUT, TIMEOUT, UNSEEN_EDITS, doubts_of, result_of,
    verdict_without_replay,
};
use abide_partition_client::api::{DeploymentChoice, InvocationStatus, OperateOutcome, Operation, ResumeError};
use abide_partition_client::{Stored, cause_of};
use abide_schema::{Deployment, Schema};
use abide_service_protocol::replay::{Recording, Verdict, failed, is_tested, needed_sdk};
use abide_types::{DeploymentId, InvocationId};
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures::future::BoxFuture;
use futures::lock::Mutex;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::header;
use serde::Deserialize;
use tokio::time::{Instant, timeout};
use utoipa::{OpenApi, ToSchema};

use super::bodies::id_in_path;
use super::invocations::parse_id;
use super::planner::planner;
use super::table::RouteTable;
use super::tree_results::may_change;
use crate::authorize::grant_to_change;
use crate::context::{Context, REPLAYS_MAX};
use crate::error::{AdminError, ReleaseError};
use crate::openapi::responses::{BadRequest, Conflict, Gone, InvalidJson, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Warnings};

/// The invocations of one request.
const IDS_MAX: usize = 100;
const COMPLETED: &str = "it has completed";

#[derive(OpenApi)]
#[openapi(paths(replay, move_to, export))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/api/v1/deployments/{deployment}/replays", Policy::Deploy(Subject::Cluster), post(replay))
        .route("/api/v1/deployments/{deployment}/moves", Policy::Operate(Subject::Cluster), post(move_to))
        .route("/api/v1/invocations/{invocation_id}/export", Policy::Operate(Subject::Invocation), get(export))
}

#[derive(Deserialize, ToSchema)]
#[schema(as = ReplayRequest)]
struct ReplayBody {
    #[schema(max_items = 100)]
    invocation_ids: Vec<String>,
}

#[derive(Deserialize, ToSchema)]
#[schema(as = MoveRequest)]
struct MoveBody {
    #[schema(max_items = 100)]
    invocation_ids: Vec<String>,
    /// Also move invocations that wait for an awakeable or a named signal. A check cannot see whether its number or
    /// name has changed.
    #[serde(default)]
    force: bool,
    /// Resume the paused ones after their move, unless that would run a call whose caller has stopped waiting.
    #[serde(default)]
    resume: bool,
    /// Also move those with a running attempt: pause them, check them again, and resume them. A running step is
    /// repeated.
    #[serde(default)]
    interrupt: bool,
    /// Only tell which would move.
    #[serde(default)]
    dry_run: bool,
}

/// Check a deployment against journals
///
/// Replays each journal and names the first step that differs. No step is executed and nothing is stored, but code
/// outside of steps runs.
#[utoipa::path(
    post, path = "/api/v1/deployments/{deployment}/replays", operation_id = "replay_invocations", tag = "deployment",
    params(("deployment" = String, Path, description = "Id of the deployment.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr")),
    request_body = ReplayBody,
    responses(
        (status = 200, description = "The verdicts.", body = ReplayResults),
        BadRequest, NotFound, Conflict, InvalidJson, ServerError,
    ),
)]
async fn replay(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Json(body): Json<ReplayBody>,
) -> Result<Json<ReplayResults>, AdminError> {
    run(&context, &warnings, id_in_path("deployment", id)?, &body.invocation_ids, None).await
}

/// Move invocations to a deployment
///
/// Checks each invocation, and moves it if it is compatible, no attempt runs, and its journal is still the same. The
/// response has a warning, because a check cannot see the values of `ctx.rand` that steps have used.
#[utoipa::path(
    post, path = "/api/v1/deployments/{deployment}/moves", operation_id = "move_invocations", tag = "deployment",
    params(("deployment" = String, Path, description = "Id of the deployment to move to.", example = "dp_14HdPHJ9j3xaxarRuSGMyxr")),
    request_body = MoveBody,
    responses(
        (status = 200, description = "What has moved, and why the others have not.", body = ReplayResults),
        BadRequest, NotFound, Conflict, InvalidJson, ServerError,
    ),
)]
async fn move_to(
    State(context): State<Arc<Context>>,
    Path(id): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Json(body): Json<MoveBody>,
) -> Result<Json<ReplayResults>, AdminError> {
    let id = id_in_path("deployment", id)?;
    let moves = run(&context, &warnings, id, &body.invocation_ids, Some(&body)).await?;
    if moves.0.results.iter().any(|result| result.moved == Some(true)) {
        warnings.add(UNSEEN_EDITS);
    }
    Ok(moves)
}

/// Export an invocation
///
/// Its journal without secret headers, for `abide invocations replay` and the check of a build.
#[utoipa::path(
    get, path = "/api/v1/invocations/{invocation_id}/export", operation_id = "export_invocation", tag = "invocation",
    params(("invocation_id" = String, Path, description = "Id of the invocation.", example = "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz")),
    responses((status = 200, description = "The file.", body = Object), BadRequest, NotFound, Conflict, Gone, ServerError),
)]
async fn export(State(context): State<Arc<Context>>, Path(id): Path<String>) -> Result<Response, AdminError> {
    let id = parse_id(&id)?;
    let inspected = inspect(context.engine.partitions(), id, Detail::Entries).await?;
    let inspected = inspected.ok_or(AdminError::InvocationNotFound(id))?;
    let mut recording = inspected.recording().map_err(|reason| ReleaseError::NoRecording(id, reason))?;
    let with_secrets = recording.journal.clone();
    context.secret_headers.remove(&mut recording.journal);
    let first_changed = with_secrets.iter().zip(&recording.journal).position(|(stored, exported)| stored != exported);
    let facts = Facts {
        first_removed_header: first_changed.and_then(|index| index.try_into().ok()),
        ..facts_of(&context.schema(), &inspected.stored, inspected.may_await_signal())
    };
    let headers = [
        (header::CONTENT_TYPE, "application/json".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{id}.json\"")),
    ];
    Ok((headers, facts.to_export(&recording)).into_response())
}

fn facts_of(schema: &Schema, Stored { info, .. }: &Stored, may_await_signal: bool) -> Facts {
    let target = &info.target;
    Facts {
        is_completed: info.status == InvocationStatus::Completed,
        is_pinned: info.deployment.is_some(),
        handler_type: HandlerType::new(target.service_kind, target.handler_kind),
        can_replay: schema.can_replay(info.deployment, &target.service, &target.handler),
        may_await_signal,
        failure_cause: info.last_failure.as_ref().map(|(_, message, _)| cause_of(message)),
        first_removed_header: None,
    }
}

async fn run(
    context: &Context,
    warnings: &Warnings,
    id: DeploymentId,
    ids: &[String],
    moves: Option<&MoveBody>,
) -> Result<Json<ReplayResults>, AdminError> {
    if ids.len() > IDS_MAX {
        let reason = format!("use at most {IDS_MAX} ids");
        return Err(AdminError::Field { field: "invocation_ids", reason });
    }
    let ids: Vec<_> = ids.iter().map(|id| parse_id(id)).collect::<Result<_, _>>()?;
    let schema = context.schema();
    let deployment = schema.deployment(id).ok_or(AdminError::DeploymentNotFound(id))?;
    let sdk = deployment.sdk_version.clone().unwrap_or_else(|| "unknown".to_owned());
    if !is_tested(&sdk) {
        let needed = needed_sdk(&sdk);
        return Err(ReleaseError::UntestedSdk(id, sdk, needed).into());
    }
    let _permit = context.replays.requests.try_acquire().map_err(|_| ReleaseError::Busy)?;
    let check = &Check { context, warnings, schema: &schema, deployment, moves, begun: Instant::now() };
    // The first error drops the other replays.
    let results = stream::iter(ids).map(|id| check.run(id)).buffered(REPLAYS_MAX);
    let mut results: Vec<_> = results.try_collect().await?;
    for result in &mut results {
        result.cause = result.reason.as_deref().map(cause_of);
    }
    Ok(Json(ReplayResults { results }))
}

/// The replays that the planner asks for in one request.
pub(super) struct PlannedReplays<'a> {
    context: &'a Context,
    sender: &'a Sender,
    warnings: &'a Warnings,
    doubts: Mutex<Doubts>,
    /// The deployments at which a replay has timed out. The request would otherwise wait for each of their journals.
    silent: Mutex<BTreeSet<DeploymentId>>,
}

impl<'a> PlannedReplays<'a> {
    pub(super) fn new(context: &'a Context, sender: &'a Sender, warnings: &'a Warnings) -> Self {
        Self { context, sender, warnings, doubts: Mutex::default(), silent: Mutex::default() }
    }

    /// Adds the doubts of all replays so far to the response.
    pub(super) async fn warn_of_doubts(&self) {
        for warning in self.doubts.lock().await.warnings() {
            self.warnings.add(&warning);
        }
    }

    /// Warns that an invocation continues although its check has no result.
    pub(super) fn warn_of_unknown(&self, Stored { info, .. }: &Stored, reason: &str) {
        let handler = format!("{}/{}", info.target.service, info.target.handler);
        self.warnings.add(&format!("the check of {handler} has the result unknown: {}", cause_of(reason)));
    }

    async fn run(&self, stored: &Stored, at: DeploymentId, recording: UnreadRecording<'_>) -> Option<Verdict> {
        let unknown = |reason: &str| Some(Verdict::Unknown(reason.to_owned()));
        let context = self.context;
        let schema = &context.schema();
        let Some(deployment) = schema.deployment(at) else {
            return unknown("the deployment does not exist");
        };
        let info = &stored.info;
        // On its own deployment, nothing shows that the code was edited.
        let has_other_code = stored.deployment() != Some(at);
        if has_other_code && info.status == InvocationStatus::Completed {
            self.warnings.add(UNSEEN_EDITS);
        }
        if !deployment.sdk_version.as_deref().is_some_and(is_tested) {
            return None;
        }
        if !may_change(context, self.sender, info) {
            let grant = grant_to_change(context, self.sender, info);
            return unknown(&format!("a replay calls the service, so the token needs the grant '{grant}'"));
        }
        let _permit = context.replays.running.acquire().await;
        if self.silent.lock().await.contains(&at) {
            return unknown(TIMED_OUT);
        }
        let ReadRecording { recording, may_await_signal } = match recording.await {
            Ok(read) => read,
            Err(reason) => return unknown(&reason),
        };
        let check = Check { context, warnings: self.warnings, schema, deployment, moves: None, begun: Instant::now() };
        let facts = check.facts(stored, may_await_signal);
        let verdict = timeout(TIMEOUT, check.verdict(stored, &recording, &facts)).await;
        if check.begun.elapsed() >= TIMEOUT {
            self.silent.lock().await.insert(at);
        }
        match &verdict {
            Ok(Verdict::FailsAfterwards(code, message)) if !facts.excuses_failure(message) => {
                self.warn_of_unknown(stored, &failed(*code, message));
            }
            // A refused resume continues nothing. A repair expects a difference after the steps that it keeps.
            Ok(Verdict::Incompatible(_)) if !facts.is_completed => {}
            _ if !has_other_code => {}
            _ => self.doubts.lock().await.add(&recording.service, &recording.handler, &doubts_of(&recording, &facts)),
        }
        verdict.ok().or_else(|| unknown(TIMED_OUT))
    }
}

impl Replayer for PlannedReplays<'_> {
    fn replay<'a>(
        &'a self,
        stored: &'a Stored,
        at: DeploymentId,
        recording: UnreadRecording<'a>,
    ) -> BoxFuture<'a, Option<Verdict>> {
        Box::pin(self.run(stored, at, recording))
    }
}

/// The replays of one request.
struct Check<'a> {
    context: &'a Context,
    warnings: &'a Warnings,
    schema: &'a Schema,
    deployment: &'a Deployment,
    moves: Option<&'a MoveBody>,
    begun: Instant,
}

impl Check<'_> {
    async fn run(&self, id: InvocationId) -> Result<ReplayResult, AdminError> {
        let result = self.check_and_move(id, Inspected::may_await_signal).await?;
        let may_interrupt = self.moves.is_some_and(|options| options.interrupt);
        if !may_interrupt || result.obstacle != Some(MoveObstacle::Running) {
            return Ok(result);
        }
        let engine = &self.context.engine;
        let is_interrupted = engine.operate(id, Operation::Pause).await? == OperateOutcome::Appended;
        // The attempt may have added steps since the first check.
        let needs_signal =
            if is_interrupted { Inspected::may_await_signal_after_interruption } else { Inspected::may_await_signal };
        let result = self.check_and_move(id, needs_signal).await;
        if is_interrupted {
            self.resume(id).await?;
        }
        result
    }

    async fn resume(&self, id: InvocationId) -> Result<(), AdminError> {
        match self.context.engine.resume(id, DeploymentChoice::Keep).await {
            Err(ResumeError::Route(error)) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn resume_unless_abandoned(&self, stored: Stored) -> Result<(), AdminError> {
        let id = stored.info.id;
        let plan = planner(self.context, &|_| true).resumes(vec![stored]).await?;
        if plan.abandoned.is_empty() {
            return self.resume(id).await;
        }
        self.warnings.add(&format!(
            "calls that a caller may no longer wait for stay paused; to decide on them, run \
             `abide invocations resume --on {}`",
            self.deployment.id
        ));
        Ok(())
    }

    async fn check_and_move(
        &self,
        id: InvocationId,
        needs_signal: fn(&Inspected) -> bool,
    ) -> Result<ReplayResult, AdminError> {
        // Before the journal is read, so that it limits memory too. The semaphore is never closed.
        let permit = self.context.replays.running.acquire().await;
        let moved = self.moves.map(|_| false);
        let Some(inspected) = inspect(self.context.engine.partitions(), id, Detail::Entries).await? else {
            return Ok(ReplayResult { moved, ..not_replayed(id, "it does not exist") });
        };
        let target = Some(inspected.stored.info.target.to_string());
        let mut result = ReplayResult { target, moved, ..self.check(&inspected).await? };
        drop(permit);
        if let Some(options) = self.moves.filter(|_| result.verdict == VerdictName::Compatible) {
            let needs_signal = needs_signal(&inspected);
            result.obstacle = self.move_one(inspected.into_stored(), needs_signal, options).await?;
            result.moved = Some(result.obstacle.is_none());
            result.reason = result.obstacle.as_ref().map(|obstacle| describe(obstacle).to_owned());
        }
        Ok(result)
    }

    async fn check(&self, inspected: &Inspected) -> Result<ReplayResult, AdminError> {
        let stored = &inspected.stored;
        if self.moves.is_some() && stored.info.status == InvocationStatus::Completed {
            return Ok(not_replayed(stored.info.id, COMPLETED));
        }
        let recording = match inspected.recording() {
            Ok(recording) => recording,
            Err(reason) => return Ok(not_replayed(stored.info.id, &reason.to_string())),
        };
        let facts = self.facts(stored, inspected.may_await_signal());
        let verdict = self.verdict(stored, &recording, &facts).await;
        Ok(result_of(&recording, &facts, verdict).map_err(ReleaseError::Escaped)?)
    }

    fn facts(&self, stored: &Stored, may_await_signal: bool) -> Facts {
        let mut facts = facts_of(self.schema, stored, may_await_signal);
        // After a deploy at the same URL, the last failure can be one of the checked code.
        if stored.info.deployment == Some(self.deployment.id) {
            facts.failure_cause = None;
        }
        facts
    }

    async fn verdict(&self, stored: &Stored, recording: &Recording, facts: &Facts) -> Verdict {
        if let Some(verdict) = verdict_without_replay(self.offered(recording).as_ref(), recording, facts) {
            return verdict;
        }
        let verdict = self.replay(self.deployment.id, recording.clone()).await;
        let is_new_failure =
            matches!(&verdict, Verdict::FailsAfterwards(_, message) if !facts.excuses_failure(message));
        let Some(own) = self.earlier_code(stored).filter(|_| is_new_failure) else {
            return verdict;
        };
        match self.replay(own, recording.clone()).await {
            // The earlier code fails there too. The messages can differ in times and addresses.
            Verdict::FailsAfterwards(..) => Verdict::Compatible,
            escaped @ Verdict::Escaped(_) => escaped,
            _ => verdict,
        }
    }

    async fn replay(&self, deployment: DeploymentId, recording: Recording) -> Verdict {
        match self.schema.resolve_at(deployment, &recording.service, &recording.handler) {
            Ok(handler) => self.context.replays.first.run(self.schema, handler, self.send(deployment, recording)).await,
            Err(error) => Verdict::Unknown(error.to_string()),
        }
    }

    async fn send(&self, deployment: DeploymentId, recording: Recording) -> Verdict {
        if self.begun.elapsed() > TIMEOUT {
            return Verdict::Unknown("earlier replays took too long".to_owned());
        }
        let replayed = timeout(TIMEOUT, self.context.engine.replay(deployment, recording)).await;
        replayed.unwrap_or_else(|_| Verdict::Unknown(TIMED_OUT.to_owned()))
    }

    /// The invocation's own deployment, if a replay there can show how other code than the checked one behaves.
    fn earlier_code(&self, stored: &Stored) -> Option<DeploymentId> {
        let own = self.schema.deployment(stored.info.deployment?)?;
        (own.id != self.deployment.id && own.sdk_version.as_deref().is_some_and(is_tested)).then_some(own.id)
    }

    fn offered(&self, Recording { service, handler, .. }: &Recording) -> Option<OfferedHandler> {
        let deployment = self.deployment;
        let resolved = self.schema.resolve_at(deployment.id, service, handler).ok()?;
        Some(OfferedHandler {
            handler_type: HandlerType::new(resolved.service_kind, resolved.handler_kind),
            can_replay: self.schema.can_replay(Some(deployment.id), service, handler),
            protocols: deployment.min_protocol_version..=deployment.max_protocol_version,
        })
    }

    /// Returns why a compatible invocation has not moved.
    async fn move_one(
        &self,
        stored: Stored,
        needs_signal: bool,
        options: &MoveBody,
    ) -> Result<Option<MoveObstacle>, AdminError> {
        let engine = &self.context.engine;
        let to = self.deployment.id;
        let outcome = match (stored.info.deployment, stored.info.status) {
            (None, _) => return Ok(Some(MoveObstacle::NoStep)),
            (Some(from), _) if from == to => OperateOutcome::Done,
            (_, InvocationStatus::Running) if !options.interrupt => OperateOutcome::CannotMove,
            _ if needs_signal && !options.force => return Ok(Some(MoveObstacle::AwaitsSignal)),
            _ if options.dry_run => OperateOutcome::Done,
            (_, InvocationStatus::Running) => OperateOutcome::CannotMove,
            _ => engine.partitions().move_to(&stored, to).await?,
        };
        let is_paused = stored.info.status == InvocationStatus::Paused;
        if outcome == OperateOutcome::Done && is_paused && options.resume && !options.dry_run {
            self.resume_unless_abandoned(stored).await?;
        }
        Ok(match outcome {
            OperateOutcome::Done => None,
            OperateOutcome::CannotMove => Some(MoveObstacle::Running),
            OperateOutcome::AlreadyCompleted | OperateOutcome::NotFound => Some(MoveObstacle::Completed),
            _ => Some(MoveObstacle::Changed),
        })
    }
}

fn describe(obstacle: &MoveObstacle) -> &str {
    match obstacle {
        MoveObstacle::NoStep => "it has no step yet, so its next attempt uses the current deployment",
        MoveObstacle::Running => "an attempt is running; try again when it has suspended, or let the move interrupt it",
        MoveObstacle::AwaitsSignal => {
            "it may wait for an awakeable or a signal; force the move if the new code uses the same signal names and \
             creates the same awakeables in the same order"
        }
        MoveObstacle::Completed => COMPLETED,
        MoveObstacle::Changed => "its journal has changed since the check; try again",
        MoveObstacle::Other(name) => name,
    }
}

fn not_replayed(id: InvocationId, reason: &str) -> ReplayResult {
    ReplayResult {
        invocation_id: id.to_string(),
        verdict: VerdictName::Unknown,
        reason: Some(reason.to_owned()),
        ..ReplayResult::default()
    }
}
