//! The tables `sys_invocation`, `sys_invocation_status` and `sys_invocation_state`, which show the
//! same rows with different columns.

mod row;

use std::sync::Arc;

use abide_partition_client::Blocked;
use abide_partition_client::scan::ScanPage;
use abide_schema::Schema;
use abide_state_machine::Ending;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{self as state, ServiceKind, Status};
use abide_types::{DeploymentId, InvocationId, InvocationTarget};

pub(super) use self::row::{Row, failure_of, is_visible, read};
use self::row::{caller, invoked_by, subscription, waits};
use crate::column::{Cell, Column, Ty, at};
use crate::guard::Guard;
use crate::json::command_type;
use crate::lookup::{KeyShape, Lookup, Subset};
use crate::provider::{PartitionTable, Tables};
use crate::reader::Definition;
use crate::source::Sources;

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let definition = Definition {
        lookup: lookup(stored_status),
        columns: sys_invocation(),
        read,
        guard: Guard::Row(is_visible),
        is_view: true,
        ranked_id: Some(|row| row.id),
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_invocation", Arc::new(table));
    let definition = Definition {
        lookup: lookup(durable_status),
        columns: sys_invocation_status(),
        read,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: Some(|row| row.id),
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_invocation_status", Arc::new(table));
    let definition = Definition {
        lookup: Lookup { service: None, subset: Subset::Invoked, ..lookup(stored_status) },
        columns: sys_invocation_state(),
        read: read_attempted,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_invocation_state", Arc::new(table));
}

fn lookup(status: fn(&str) -> &'static [Status]) -> Lookup {
    Lookup {
        table: Table::Invocation,
        shape: KeyShape::Id { id: "id", object_key: Some("target_service_key"), queue: Some("vqueue_id") },
        service: Some("target_service_name"),
        status: Some(status),
        subset: Subset::All,
    }
}

/// Reads only invocations that have been attempted.
fn read_attempted(page: ScanPage, schema: &Arc<Schema>) -> Result<Vec<Row>, String> {
    let mut rows = read(page, schema)?;
    rows.retain(|row| row.attempt.as_ref().is_some_and(|attempt| attempt.started > 0));
    Ok(rows)
}

/// The stored states for a value of `sys_invocation.status`.
fn stored_status(name: &str) -> &'static [Status] {
    match name {
        // A pending invocation with a scope is stored as invoked.
        "pending" => &[Status::Inboxed, Status::Invoked],
        "scheduled" => &[Status::Scheduled],
        "ready" | "running" | "backing-off" => &[Status::Invoked],
        "suspended" => &[Status::Suspended],
        "paused" => &[Status::Paused],
        "completed" => &[Status::Completed],
        _ => &[],
    }
}

/// The stored states for a value of `sys_invocation_status.status`.
fn durable_status(name: &str) -> &'static [Status] {
    match name {
        "inboxed" => &[Status::Inboxed, Status::Invoked],
        "invoked" => &[Status::Invoked],
        "scheduled" | "suspended" | "paused" | "completed" => stored_status(name),
        _ => &[],
    }
}

fn id_of(bytes: &[u8]) -> Cell<'_> {
    InvocationId::from_bytes(bytes).into()
}

pub(super) fn pinned(row: &Row) -> Option<String> {
    Some(DeploymentId::from_bytes(row.invocation.deployment()?)?.to_string())
}

/// A failure as `[code name] message`, or without the name if the code has none.
pub(super) fn failure_text(failure: &state::Failure) -> String {
    let code = failure.code;
    let message = &failure.message;
    match code_name(code) {
        Some(name) => format!("[{code} {name}] {message}"),
        None => format!("[{code}] {message}"),
    }
}

/// The name of a code in the reference interface.
fn code_name(code: u32) -> Option<&'static str> {
    Some(match code {
        400 => "Bad request",
        404 => "Not found",
        409 => "Aborted",
        410 => "Gone",
        415 => "Unsupported media type",
        470 => "Not ready",
        500 => "Internal",
        570 => "Journal mismatch",
        571 => "Protocol violation",
        572 => "Awaiting two async results",
        573 => "Unsupported feature",
        _ => return None,
    })
}

fn last_failure(row: &Row) -> Option<String> {
    let failure = row.failure()?.failure.as_ref()?;
    let mut text = failure_text(failure);
    if let Some(stacktrace) = failure.stacktrace.as_deref().filter(|text| !text.is_empty()) {
        text.push('\n');
        text.push_str(stacktrace);
    }
    Some(text)
}

/// The middle part of `version-trace-span-flags`.
fn trace_id(whole: &state::Invocation) -> Option<&str> {
    let trace = whole.trace.as_ref()?;
    trace.traceparent.split('-').nth(1).filter(|id| !id.is_empty())
}

/// The labels as a JSON object.
fn labels(whole: &state::Invocation) -> Option<String> {
    let labels = whole.labels.iter().map(|label| (label.key.clone(), label.value.clone().into()));
    let labels: serde_json::Map<_, _> = labels.collect();
    (!labels.is_empty()).then(|| serde_json::Value::from(labels).to_string())
}

pub(super) fn partition_key() -> Column<Row> {
    Column::new("partition_key", Ty::U64, |row| row.id.partition_key().0.into())
}

fn id() -> Column<Row> {
    Column::new("id", Ty::Text, |row| row.id.into())
}

fn vqueue_id() -> Column<Row> {
    Column::new("vqueue_id", Ty::Text, |row| row.queue().map(|queue| queue.to_string()).into())
}

fn target() -> [Column<Row>; 5] {
    [
        Column::new("target", Ty::Text, |row| row.target().into()),
        Column::new("target_service_name", Ty::Text, |row| row.invocation.service().into()),
        Column::new("target_service_key", Ty::Text, |row| row.invocation.key().into()),
        Column::new("target_handler_name", Ty::Text, |row| row.invocation.handler().into()),
        Column::new("target_service_ty", Ty::Text, |row| {
            match row.invocation.service_kind {
                ServiceKind::Service => "service",
                ServiceKind::VirtualObject => "virtual_object",
                ServiceKind::Workflow => "workflow",
            }
            .into()
        }),
    ]
}

fn concurrency_scope() -> [Column<Row>; 4] {
    [
        Column::new("scope", Ty::Text, |row| row.invocation.scope().into()),
        Column::new("limit_key", Ty::Text, |row| row.invocation.limit_key().into()),
        Column::new("idempotency_key", Ty::Text, |row| row.invocation.idempotency_key().into()),
        Column::new("invoked_by", Ty::Text, |row| row.cell(invoked_by)),
    ]
}

fn invoked_by_service_name() -> Column<Row> {
    Column::new("invoked_by_service_name", Ty::Text, |row| {
        row.cell(|whole| caller(whole).map(|caller| &caller.service))
    })
}

fn invoked_by_id() -> Column<Row> {
    Column::new("invoked_by_id", Ty::Text, |row| id_of(row.invocation.invoked_by()))
}

fn invoked_by_subscription_id() -> Column<Row> {
    Column::new("invoked_by_subscription_id", Ty::Text, |row| row.cell(subscription))
}

fn invoked_by_target() -> Column<Row> {
    Column::new("invoked_by_target", Ty::Text, |row| {
        row.cell(|whole| caller(whole).map(|caller| InvocationTarget::from(caller).to_string()))
    })
}

/// From `restarted_from` to `suspended_waiting_future_json`.
fn durable() -> Vec<Column<Row>> {
    vec![
        Column::new("restarted_from", Ty::Text, |row| row.cell(|whole| id_of(&whole.restarted_from))),
        Column::new("pinned_deployment_id", Ty::Text, |row| pinned(row).into()),
        Column::new("pinned_service_protocol_version", Ty::U32, |row| {
            row.cell(|whole| whole.pinned.as_ref().map(|pinned| pinned.protocol))
        }),
        Column::new("trace_id", Ty::Text, |row| row.cell(trace_id)),
        Column::new("journal_size", Ty::U32, |row| row.has_journal().then_some(row.invocation.journal_length).into()),
        Column::new("journal_commands_size", Ty::U32, |row| {
            row.has_journal().then_some(row.invocation.command_count).into()
        }),
        Column::new("created_at", Ty::Time, |row| row.invocation.created_at.into()),
        Column::new("created_using_restate_version", Ty::Text, |_| abide_types::INTERFACE_VERSION.into()),
        Column::new("modified_at", Ty::Time, |row| row.invocation.modified_at.into()),
        Column::new("inboxed_at", Ty::Time, |row| at(row.inboxed_at())),
        Column::new("scheduled_at", Ty::Time, |row| at(row.invocation.scheduled_at)),
        Column::new("scheduled_start_at", Ty::Time, |row| at(row.invocation.execute_at)),
        Column::live("running_at", Ty::Time, |row| at(row.first_attempt_at())),
        Column::new("completed_at", Ty::Time, |row| at(row.invocation.completed_at)),
        Column::new("completion_retention", Ty::Duration, |row| row.invocation.completion_retention_ms.into()),
        Column::new("journal_retention", Ty::Duration, |row| row.invocation.journal_retention_ms.into()),
        Column::new("suspended_waiting_for_completions", Ty::U32s, |row| {
            row.cell(|whole| waits(whole).map(|waits| waits.completions))
        }),
        Column::new("suspended_waiting_for_signals", Ty::U32s, |row| {
            row.cell(|whole| waits(whole).map(|waits| waits.signals))
        }),
        Column::new("suspended_waiting_future_json", Ty::Text, |row| {
            row.cell(|whole| waits(whole).map(|waits| waits.tree))
        }),
    ]
}

fn completion() -> [Column<Row>; 2] {
    [
        Column::new("completion_result", Ty::Text, |row| match row.invocation.ending {
            Some(Ending::Success) => "success".into(),
            Some(Ending::Failure) => "failure".into(),
            None => Cell::Null,
        }),
        Column::new("completion_failure", Ty::Text, |row: &Row| match row.invocation.ending {
            Some(Ending::Failure) => {
                row.cell(|whole| failure_of(whole).map(|failure| format!("[{}] {}", failure.code, failure.message)))
            }
            _ => Cell::Null,
        })
        .reading_values(),
    ]
}

fn retry_count() -> Column<Row> {
    Column::live("retry_count", Ty::U64, |row| row.started().map(|attempt| attempt.started).into())
}

fn last_start_at() -> Column<Row> {
    Column::live("last_start_at", Ty::Time, |row| row.started().and_then(|attempt| attempt.last_start_at).into())
}

fn next_retry_at() -> Column<Row> {
    Column::live("next_retry_at", Ty::Time, |row| row.started().and_then(|attempt| attempt.next_retry_at).into())
}

fn last_attempt() -> [Column<Row>; 2] {
    [
        Column::live("last_attempt_deployment_id", Ty::Text, |row| {
            row.last_deployment().map(|id| id.to_string()).into()
        }),
        Column::live("last_attempt_server", Ty::Text, |row| row.last_server.as_ref().into()),
    ]
}

fn failure() -> [Column<Row>; 2] {
    [
        Column::live("last_failure", Ty::Text, |row| last_failure(row).into()),
        Column::live("last_failure_error_code", Ty::Text, |row| {
            row.failure().map(|failure| failure.documented_code.as_str()).filter(|code| !code.is_empty()).into()
        }),
    ]
}

/// Columns of an old journal format, which this server does not support.
fn related_entry() -> [Column<Row>; 3] {
    [
        Column::null("last_failure_related_entry_index", Ty::U64),
        Column::null("last_failure_related_entry_name", Ty::Text),
        Column::null("last_failure_related_entry_type", Ty::Text),
    ]
}

fn related_command() -> [Column<Row>; 3] {
    [
        Column::live("last_failure_related_command_index", Ty::U64, |row| {
            row.related().and_then(|related| related.index).into()
        }),
        Column::live("last_failure_related_command_name", Ty::Text, |row| {
            row.related().map(|related| &related.name).filter(|name| !name.is_empty()).into()
        }),
        Column::live("last_failure_related_command_type", Ty::Text, |row| {
            row.related().and_then(|related| command_type(related.ty?)).into()
        }),
    ]
}

fn last_awaiting() -> Column<Row> {
    Column::live("last_awaiting_on_future_json", Ty::Text, |row| row.live_waits().map(|waits| waits.tree).into())
}

fn sys_invocation() -> Vec<Column<Row>> {
    let mut columns = vec![id(), vqueue_id()];
    columns.extend(target());
    columns.extend(concurrency_scope());
    columns.extend([invoked_by_service_name(), invoked_by_id(), invoked_by_subscription_id(), invoked_by_target()]);
    columns.extend(durable());
    columns.extend([retry_count(), last_start_at(), next_retry_at()]);
    columns.extend(last_attempt());
    columns.extend(failure());
    columns.extend(related_entry());
    columns.extend(related_command());
    columns.push(last_awaiting());
    columns.push(Column::live("status", Ty::Text, |row: &Row| row.status().into()).not_null());
    columns.extend(completion());
    columns.push(Column::live("waits_for_rule", Ty::Text, |row| {
        let attempt = row.attempt.as_ref();
        attempt.and_then(|attempt| attempt.waits_for_rule.as_ref()).into()
    }));
    columns.push(Column::new("client", Ty::Text, |row| {
        row.cell(|whole| Some(&whole.client).filter(|client| !client.is_empty()))
    }));
    columns.push(Column::live("retries_limited", Ty::Bool, |row| {
        let attempt = row.attempt.as_ref();
        attempt.map(|attempt| attempt.retries_limited).into()
    }));
    columns.push(Column::new("labels", Ty::Text, |row| row.cell(labels)));
    columns.push(Column::live("blocked_by", Ty::Text, |row| {
        let blocked = row.attempt.as_ref().and_then(|attempt| attempt.blocked);
        blocked.map(Blocked::name).into()
    }));
    columns.push(Column::new("restarted_as", Ty::Text, |row| row.cell(|whole| id_of(&whole.restarted_as))));
    columns
        .push(Column::new("retries", Ty::U32, |row| row.cell(|whole| Some(whole.retries).filter(|count| *count > 0))));
    columns.push(Column::new("code_version", Ty::U32, |row| {
        row.cell(|whole| whole.pinned.as_ref().map(|pinned| pinned.code_version).filter(|version| *version > 0))
    }));
    columns
}

/// The id with a number that distinguishes successive invocations with the same id.
pub(super) fn canonical_id() -> Column<Row> {
    Column::new("canonical_id", Ty::Text, |row| format!("{}_{}", row.id, row.invocation.incarnation).into())
}

fn sys_invocation_status() -> Vec<Column<Row>> {
    let mut columns = vec![
        partition_key(),
        id(),
        canonical_id(),
        vqueue_id(),
        Column::live("status", Ty::Text, |row| row.durable_status().into()),
    ];
    columns.extend(completion());
    columns.extend(target());
    columns.extend(concurrency_scope());
    columns.extend([invoked_by_id(), invoked_by_subscription_id(), invoked_by_service_name(), invoked_by_target()]);
    columns.extend(durable());
    columns
}

fn sys_invocation_state() -> Vec<Column<Row>> {
    let mut columns = vec![
        partition_key(),
        id(),
        Column::live("in_flight", Ty::Bool, |row| row.attempt.as_ref().map(|attempt| attempt.in_flight).into()),
        retry_count(),
        last_start_at(),
    ];
    columns.extend(last_attempt());
    columns.push(next_retry_at());
    columns.extend(failure());
    columns.extend(related_command());
    columns.extend(related_entry());
    columns.push(last_awaiting());
    // Only leaders know which rows exist, whatever columns are selected.
    for column in &mut columns {
        column.live = true;
    }
    columns
}
