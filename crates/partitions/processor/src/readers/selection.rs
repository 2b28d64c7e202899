//! Decides which rows a scan returns, and in which form. Start at [`select`].

use abide_partition_client::scan::ScanRequest;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status};
use abide_state_machine::{Brief, BriefEntry, Ending};
use prost::Message as _;

/// The result of a successful invocation is left out of the page if it is larger than this, because no SQL table shows
/// it.
const OUTCOME_BYTES_MAX: usize = 1024;
/// The tables whose keys begin with an object.
const OF_OBJECTS: [Table; 4] = [Table::State, Table::Lock, Table::Inbox, Table::Promise];

/// What a page gets of a row.
pub(super) enum Selected {
    No,
    AsStored,
    /// The key, and the size of the value.
    WithoutValue,
    /// This row, which lacks a large result.
    Shortened(Vec<u8>),
    /// The row may refer to a [shared value](super::whole).
    WithSharedValue,
}

/// Applies the conditions of a request to a row. The error describes a damaged row.
pub(super) fn select(request: &ScanRequest, key: &[u8], value: &[u8]) -> Result<Selected, String> {
    let is_in = |table: Table| key.first() == Some(&(table as u8));
    if is_in(Table::Invocation) {
        return select_invocation(request, value).map_err(|error| {
            let id = keys::parse_invocation(key).map_or_else(String::new, |id| id.to_string());
            format!("the row of invocation {id} is damaged: {error}")
        });
    }
    if !request.services.is_empty() && OF_OBJECTS.into_iter().any(is_in) {
        let [_, service, _] = keys::split_object(key).ok_or("the key of a row is damaged")?;
        if !request.services.iter().any(|name| is_service(service, name)) {
            return Ok(Selected::No);
        }
    }
    if is_in(Table::State) && request.value_bytes_max.is_some_and(|bytes_max| value.len() as u64 > bytes_max) {
        return Ok(Selected::WithoutValue);
    }
    // A damaged entry is passed on unchanged, and the client reports it.
    let may_share = is_in(Table::Journal) && BriefEntry::read(value).is_ok_and(|entry| entry.is_shared)
        || is_in(Table::State) && value.is_empty()
        || is_in(Table::Promise);
    Ok(if may_share { Selected::WithSharedValue } else { Selected::AsStored })
}

/// Whether the service in the key of a row is this one, in [any scope](keys::service_in).
fn is_service(stored: &[u8], name: &str) -> bool {
    matches!(stored.strip_suffix(name.as_bytes()), Some([] | [.., b'/']))
}

fn select_invocation(request: &ScanRequest, value: &[u8]) -> Result<Selected, Box<dyn std::error::Error>> {
    let filters =
        request.scoped || request.only_failures || !request.services.is_empty() || !request.statuses.is_empty();
    let shows_failures = request.value_bytes_max != Some(0);
    let is_large = value.len() > OUTCOME_BYTES_MAX;
    if !filters && !shows_failures && !is_large {
        return Ok(Selected::AsStored);
    }
    let row = Brief::read(value)?;
    let is_wanted = has_wanted_status(request, &row)
        && (!request.scoped || row.scope().is_some())
        && (request.services.is_empty() || request.services.iter().any(|name| name == row.service()));
    // Only failures are resolved, because no SQL table shows the result of a successful invocation.
    Ok(match row.ending {
        _ if !is_wanted => Selected::No,
        Some(Ending::Failure) if shows_failures && row.has_shared_outcome => Selected::WithSharedValue,
        Some(Ending::Success) | None if is_large => without_large_result(value)?,
        _ => Selected::AsStored,
    })
}

fn has_wanted_status(request: &ScanRequest, row: &Brief<&[u8]>) -> bool {
    let lacks_failure = row.status == Status::Completed && row.ending != Some(Ending::Failure);
    request.has_status(row.status) && !(request.only_failures && lacks_failure)
}

fn without_large_result(value: &[u8]) -> Result<Selected, prost::DecodeError> {
    let mut row = state::Invocation::decode(value)?;
    Ok(match row.outcome.as_mut().map(|outcome| &mut outcome.outcome) {
        Some(Some(state::outcome::Outcome::Success(result))) if result.len() > OUTCOME_BYTES_MAX => {
            result.clear();
            Selected::Shortened(row.encode_to_vec())
        }
        _ => Selected::AsStored,
    })
}
