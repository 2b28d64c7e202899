//! Converts a record to an invocation.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use abide_partition_client::api::{NewInvocation, Produced};
use abide_schema::Schema;
use abide_types::{ConcurrencyScope, HandlerKind, ServiceKeys, Timestamp, call_limits, check_name, parse_limit_key};

use crate::proto::{IngestionDefaults, IngestionInvocation};
use crate::rejection::RecordError;

/// The prefix of headers that only the server sets for handlers.
const RESERVED_PREFIX: &str = "x-restate-";

/// Converts a record to an invocation of the current revision of its handler.
///
/// `unique` must be the same when a record is sent again. The invocation then has the same id and
/// belongs to the same partition, which recognizes the duplicate.
pub(crate) fn invocation(
    record: IngestionInvocation,
    defaults: &IngestionDefaults,
    schema: &Schema,
    keys: ServiceKeys,
    unique: u128,
    now: Timestamp,
) -> Result<Produced, RecordError> {
    let or_default = |value: Option<String>, default: &Option<String>| value.or(default.clone());
    let service = or_default(record.service, &defaults.service);
    let service = schema.service(&service.ok_or(RecordError::Missing("service"))?)?;
    let handler = or_default(record.handler, &defaults.handler);
    let handler = service.handler(&handler.ok_or(RecordError::Missing("handler"))?)?;
    if !handler.public {
        return Err(RecordError::NotPublic);
    }
    if !service.supported {
        return Err(RecordError::Deprecated);
    }
    let key = or_default(record.key, &defaults.key);
    match (service.kind.is_keyed(), &key) {
        (true, None) => return Err(RecordError::Missing("key")),
        (false, Some(_)) => return Err(RecordError::KeyOfService),
        (true, Some(_)) | (false, None) => {}
    }
    // The key of a workflow identifies it already.
    let idempotency_key = or_default(record.idempotency_key, &defaults.idempotency_key)
        .filter(|_| handler.handler_kind != HandlerKind::Workflow);
    let concurrency_scope = concurrency_scope(
        or_default(record.scope, &defaults.scope),
        or_default(record.limit_key, &defaults.limit_key),
    )?;
    let scope = concurrency_scope.as_ref().map(|scoped| scoped.scope.as_str());
    let headers = headers(&defaults.headers, record.additional_headers);
    call_limits::check_key(key.as_deref().unwrap_or_default())?;
    call_limits::check_headers(idempotency_key.as_deref(), headers.iter().map(|(name, value)| (name, value)))?;
    let target = handler.target(key);
    let invocation = NewInvocation {
        id: target.id(keys, scope, idempotency_key.as_deref(), unique),
        target,
        concurrency_scope,
        headers,
        input: record.payload,
        retention: handler.retention(idempotency_key.is_some()),
        idempotency_key,
        execute_at: match (record.delay_ms, record.invoke_time_ts_ms) {
            (Some(delay), _) => Some(now.plus(Duration::from_millis(delay))),
            (None, at) => at.map(Timestamp),
        },
        // Sent as `Produced::trace`.
        trace: None,
        client: None,
    };
    Ok(Produced {
        // Offsets start at 0, positions at 1.
        position: record.offset + 1,
        invocation,
        trace: record.traceparent.map(|parent| (parent, record.tracestate.unwrap_or_default())),
    })
}

fn concurrency_scope(
    scope: Option<String>,
    limit_key: Option<String>,
) -> Result<Option<ConcurrencyScope>, RecordError> {
    let limit_key = match &limit_key {
        Some(limit_key) => parse_limit_key(limit_key)?.map(str::to_owned),
        None => None,
    };
    let Some(scope) = scope else {
        return match limit_key {
            Some(_) => Err(RecordError::LimitKeyWithoutScope),
            None => Ok(None),
        };
    };
    check_name(&scope)?;
    Ok(Some(ConcurrencyScope { scope, limit_key }))
}

/// The default headers and those of the record, which take precedence. Handlers trust reserved
/// headers to come from the server, so they are dropped.
fn headers(defaults: &HashMap<String, String>, additional: HashMap<String, String>) -> Vec<(String, String)> {
    let defaults = defaults.iter().map(|(name, value)| (name.clone(), value.clone()));
    let all = defaults.chain(additional);
    let mut headers: BTreeMap<_, _> = all.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
    headers.retain(|name, _| !name.starts_with(RESERVED_PREFIX));
    headers.into_iter().collect()
}
