//! Downloads the export of an invocation, and replays it against a build. Start at [`Checker::check`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_admin_types::error::ErrorCode;
use abide_admin_types::invocations::SummarizedInvocation;
use abide_admin_types::replays::{ReplayResult, VerdictName};
use abide_journal_check::{
    Facts, FirstReplay, HandlerType, OfferedHandler, TIMED_OUT, TIMEOUT, result_of, verdict_without_replay,
};
use abide_service_protocol::cause::cause_of;
use abide_service_protocol::replay::{Recording, Verdict, can_replay, is_tested, needed_sdk};
use abide_terminal::inline;
use reqwest::{Method, Response};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::failure::Failure;
use crate::replayer::{Discovered, Replayer, RequestError};
use crate::server::{Server, bytes, retry, route};

/// The size of all exports in memory. A larger export is checked alone.
const EXPORT_BYTES_MAX: u32 = 32 << 20;
/// How often a replay is repeated after its connection has broken, and the pause before that. Some servers close each
/// connection after a number of requests.
const RETRIES_MAX: u32 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Checks invocations against one build.
pub(super) struct Checker<'a> {
    server: &'a Server,
    replayer: Replayer,
    /// By the names of the service and the handler.
    handlers: BTreeMap<(String, String), Handler>,
    /// One permit for each byte of [`EXPORT_BYTES_MAX`].
    memory: Semaphore,
}

/// A handler of the build.
struct Handler {
    offered: OfferedHandler,
    first_replay: FirstReplay,
    /// The check has failed after one timeout, and would otherwise wait for each further journal.
    has_timed_out: AtomicBool,
}

impl<'a> Checker<'a> {
    /// Fails if the build's SDK is not known to stop at the barrier.
    pub(super) fn new(
        server: &'a Server,
        replayer: Replayer,
        Discovered { manifest, sdk }: &Discovered,
    ) -> Result<Self, Failure> {
        let sdk = sdk.as_deref().unwrap_or("unknown");
        if !is_tested(sdk) {
            return Err(Failure::Negative {
                message: format!("cannot check the build: checks are untested with its SDK '{}'", inline(sdk)),
                hint: Some(format!("use at least {}", needed_sdk(sdk))),
            });
        }
        let mut handlers = BTreeMap::new();
        for service in &manifest.services {
            for handler in &service.handlers {
                let offered = OfferedHandler {
                    handler_type: HandlerType::new(service.kind, handler.kind),
                    can_replay: can_replay(&service.metadata, &handler.metadata),
                    protocols: manifest.protocol_min..=manifest.protocol_max,
                };
                let names = (service.name.clone(), handler.name.clone());
                handlers.insert(
                    names,
                    Handler { offered, first_replay: FirstReplay::default(), has_timed_out: false.into() },
                );
            }
        }
        Ok(Self { server, replayer, handlers, memory: Semaphore::new(EXPORT_BYTES_MAX as usize) })
    }

    /// `None` if the journal was deleted after the invocation was listed.
    pub(super) async fn check(&self, invocation: &SummarizedInvocation) -> Result<Option<ReplayResult>, Failure> {
        let path = route(&["api", "v1", "invocations", &invocation.id, "export"]);
        let mut result = match retry(|| self.server.admin(Method::GET, &path, None)).await {
            Ok(response) => self.check_export(response).await?,
            Err(failure) if failure.has_code(ErrorCode::InvocationNotFound) => return Ok(None),
            Err(failure) if failure.has_code(ErrorCode::JournalDeleted) => return Ok(None),
            // The journal is too large.
            Err(failure) if failure.has_code(ErrorCode::Conflict) => ReplayResult {
                verdict: VerdictName::Unknown,
                unchecked: true,
                reason: Some(failure.to_string()),
                ..ReplayResult::default()
            },
            Err(failure) => return Err(failure),
        };
        result.invocation_id = invocation.id.clone();
        result.target = Some(invocation.target.clone());
        result.cause = result.reason.as_deref().map(cause_of);
        Ok(Some(result))
    }

    async fn check_export(&self, response: Response) -> Result<ReplayResult, Failure> {
        let size = response.content_length().and_then(|length| u32::try_from(length).ok());
        // The semaphore is never closed.
        let _memory = self.memory.acquire_many(size.unwrap_or(u32::MAX).min(EXPORT_BYTES_MAX)).await;
        let (recording, facts) = read_export(response).await?;
        let handler = self.handlers.get(&(recording.service.clone(), recording.handler.clone()));
        let mut lacks_header = false;
        let verdict = match verdict_without_replay(handler.map(|handler| &handler.offered), &recording, &facts) {
            Some(verdict) => verdict,
            None => {
                let handler = handler.expect("a missing handler needs no replay");
                let replay = async {
                    let answered = self.replay(handler, &recording).await;
                    lacks_header = answered.as_ref().is_ok_and(|verdict| facts.may_be_due_to_removed_header(verdict));
                    answered.unwrap_or_else(Verdict::Unknown)
                };
                handler.first_replay.run(replay).await
            }
        };
        let result = result_of(&recording, &facts, verdict);
        let mut result = result.map_err(|escape| Failure::Negative { message: escape.to_string(), hint: None })?;
        if lacks_header {
            result.verdict = VerdictName::Unknown;
            result.unchecked = true;
            result.reason = result.reason.map(|reason| format!("without its secret headers, {reason}"));
        }
        Ok(result)
    }

    /// An error says why the handler has not answered.
    async fn replay(&self, handler: &Handler, recording: &Recording) -> Result<Verdict, String> {
        if handler.has_timed_out.load(Ordering::Relaxed) {
            return Err("an earlier replay of this handler timed out".to_owned());
        }
        let Ok(answered) = timeout(TIMEOUT, self.send(recording)).await else {
            handler.has_timed_out.store(true, Ordering::Relaxed);
            return Err(TIMED_OUT.to_owned());
        };
        answered.map_err(|error| error.explained())
    }

    async fn send(&self, recording: &Recording) -> Result<Verdict, RequestError> {
        for _ in 0..RETRIES_MAX {
            match self.replayer.replay(recording).await {
                Err(RequestError::Connection(_)) => sleep(RETRY_PAUSE).await,
                answered => return answered,
            }
        }
        self.replayer.replay(recording).await
    }
}

async fn read_export(response: Response) -> Result<(Recording, Facts), Failure> {
    let url = response.url().to_string();
    let content = bytes(response).await?;
    match Facts::from_export(&String::from_utf8_lossy(&content)) {
        Ok((recording, Some(facts))) => Ok((recording, facts)),
        Ok((_, None)) => Err(Failure::Response { url, detail: "the export has no facts".to_owned() }),
        Err(error) => Err(Failure::Response { url, detail: error.to_string() }),
    }
}
