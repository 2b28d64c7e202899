//! Tells the incident handler of new incidents. Start at [`run`].
//!
//! Each node with an admin API does this, so a failover needs no takeover, and each link leads to a node that runs. A
//! node reads the document before the incidents, and changes it by compare-and-set. It stores a call before it sends
//! it, and any node that finds the call sends it with the same idempotency key.

mod input;
mod selection;

use std::time::Duration;

use abide_access::Visible;
use abide_admin_types::incidents::Incident;
use abide_metadata::{IncidentHandler, PendingIncidentCall, keys};
use abide_partition_client::api::NewInvocation;
use abide_types::{Timestamp, error_chain};

use crate::context::Context;
use crate::engine::WriteOutcome;
use crate::error::AdminError;
use crate::routes::incident_handler::{CONTENT_TYPE, decode, run_of};
use crate::routes::incidents::describe;

/// How often a node looks for new incidents.
const INTERVAL: Duration = Duration::from_secs(10);
/// How long the key of a call is known at least, whatever the handler's own retention is.
const RETENTION_MIN: Duration = Duration::from_hours(24);

/// Never returns.
pub(crate) async fn run(context: &Context) {
    loop {
        abide_clock::sleep(INTERVAL).await;
        if let Err(error) = report(context).await {
            tracing::debug!(error = %error_chain(&error), "cannot report incidents; trying again later");
        }
    }
}

/// Sends the pending call, or stores a new one and sends that.
async fn report(context: &Context) -> Result<(), AdminError> {
    loop {
        let (version, document) = context.engine.read_document(keys::INCIDENT_HANDLER).await?;
        let Some(stored) = decode(&document)? else {
            return Ok(());
        };
        let (pause_version, _) = context.engine.read_document(keys::PAUSED).await?;
        let is_paused = pause_version > 0;
        if is_paused {
            return Ok(());
        }
        let mut next = stored.clone();
        match (run_of(context, &stored), &stored.pending) {
            (Err(error), _) => next.problem = Some(error.to_string()),
            (Ok(_), None) => look(context, &mut next).await?,
            (Ok(run), Some(pending)) => {
                send(context, run, pending).await?;
                next.pending = None;
            }
        }
        if next == stored {
            return Ok(());
        }
        let document = IncidentHandler::to_json(Some(&next));
        let outcome = context.engine.write_document(keys::INCIDENT_HANDLER, version, document).await?;
        let has_new_call = outcome == WriteOutcome::Written && stored.pending.is_none() && next.pending.is_some();
        if !has_new_call {
            return Ok(());
        }
    }
}

/// Compares the open incidents with the reported ones, and adds a call for the new ones.
async fn look(context: &Context, stored: &mut IncidentHandler) -> Result<(), AdminError> {
    let counted = abide_inspection::incidents::incidents(context.engine.partitions()).await?;
    let is_complete = counted.complete;
    let open = describe(context, &Visible::everything(), counted).await;
    let is_own = |incident: &Incident| incident.service == stored.service && incident.handler == stored.handler;
    let (own, open): (Vec<_>, Vec<_>) = open.into_iter().partition(is_own);
    if is_complete || !own.is_empty() {
        stored.problem = own.first().map(input::cause);
    }
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let new = selection::select(stored, &open, is_complete, now);
    if !new.is_empty() {
        let input = input::write(&new, &context.options.advertised_url);
        stored.pending = Some(PendingIncidentCall { unique: ulid::Ulid::generate().to_string(), input });
    }
    Ok(())
}

async fn send(
    context: &Context,
    run: abide_partition_client::schedules::Run,
    pending: &PendingIncidentCall,
) -> Result<(), AdminError> {
    let mut retention = run.retention;
    retention.completion = retention.completion.max(RETENTION_MIN);
    let invocation = NewInvocation {
        id: run.id,
        target: run.target,
        concurrency_scope: None,
        headers: vec![("content-type".to_owned(), CONTENT_TYPE.to_owned())],
        input: pending.input.clone().into(),
        idempotency_key: run.idempotency_key,
        execute_at: None,
        retention,
        trace: None,
        client: None,
    };
    context.engine.send(invocation).await?;
    tracing::info!(invocation = %run.id, "reported new incidents to their handler");
    Ok(())
}
