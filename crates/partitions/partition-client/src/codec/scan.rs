//! Encodes scan requests and pages of rows.

use abide_rpc::proto::partition as wire;
use abide_state_machine::proto::{self as state, Status};
use abide_types::{DeploymentId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::Blocked;
use crate::protocol::Malformed;
use crate::scan::{AttemptInfo, ScanPage, ScanRequest, ScanRow};

impl ScanRequest {
    pub(crate) fn into_wire(self) -> wire::Scan {
        wire::Scan {
            ranges: self.ranges.into_iter().map(|range| wire::KeyRange { from: range.start, to: range.end }).collect(),
            attempts: self.attempts,
            services: self.services,
            statuses: self.statuses.into_iter().map(|status| status as u32).collect(),
            rows_max: u32::try_from(self.rows_max).unwrap_or(u32::MAX),
            bytes_max: u32::try_from(self.bytes_max).unwrap_or(u32::MAX),
            only_failures: self.only_failures,
            scoped: self.scoped,
            value_bytes_max: self.value_bytes_max,
        }
    }

    pub(crate) fn from_wire(scan: wire::Scan) -> Result<Self, Malformed> {
        Ok(Self {
            ranges: scan.ranges.into_iter().map(|range| range.from..range.to).collect(),
            attempts: scan.attempts,
            services: scan.services,
            statuses: stored_statuses(scan.statuses)?,
            rows_max: scan.rows_max as usize,
            bytes_max: scan.bytes_max as usize,
            only_failures: scan.only_failures,
            scoped: scan.scoped,
            value_bytes_max: scan.value_bytes_max,
        })
    }
}

pub(super) fn stored_statuses(numbers: Vec<u32>) -> Result<Vec<Status>, Malformed> {
    let status = |number: u32| Status::try_from(i32::try_from(number).ok()?).ok();
    numbers.into_iter().map(status).collect::<Option<_>>().ok_or(Malformed("status"))
}

impl ScanPage {
    pub(crate) fn into_wire(self) -> wire::ScanPage {
        let row = |row: ScanRow| wire::ScanRow {
            key: row.key,
            value: row.value,
            omitted_bytes: row.omitted_bytes,
            attempt: row.attempt.map(|attempt| attempt.into_wire()),
            last_heartbeat_at: row.last_heartbeat_at.map_or(0, |at| at.0),
        };
        wire::ScanPage { rows: self.rows.into_iter().map(row).collect(), next: self.next.unwrap_or_default() }
    }

    pub(crate) fn from_wire(page: wire::ScanPage) -> Result<Self, Malformed> {
        let row = |row: wire::ScanRow| {
            Ok(ScanRow {
                key: row.key,
                value: row.value,
                omitted_bytes: row.omitted_bytes,
                attempt: row.attempt.map(AttemptInfo::from_wire).transpose()?.map(Box::new),
                last_heartbeat_at: Some(row.last_heartbeat_at).filter(|at| *at > 0).map(Timestamp),
            })
        };
        Ok(Self {
            rows: page.rows.into_iter().map(row).collect::<Result<_, _>>()?,
            next: Some(page.next).filter(|next| !next.is_empty()),
        })
    }
}

impl AttemptInfo {
    fn into_wire(self) -> wire::Attempt {
        let millis = |at: Option<Timestamp>| at.map_or(0, |at| at.0);
        wire::Attempt {
            in_flight: self.in_flight,
            started: self.started,
            failures: self.failures,
            last_start_at: millis(self.last_start_at),
            next_retry_at: millis(self.next_retry_at),
            deployment: self.deployment.map(Bytes::from).unwrap_or_default(),
            failure: self.failure.map_or_else(Bytes::new, |failure| {
                // An empty message would be decoded as no failure.
                state::AttemptFailure { failure: Some(failure.failure.unwrap_or_default()), ..failure }
                    .encode_to_vec()
                    .into()
            }),
            awaiting: self.awaiting,
            blocked: self.blocked.map_or("", Blocked::name).to_owned(),
            waits_for_rule: self.waits_for_rule,
            retries_limited: self.retries_limited,
            is_retried: self.is_retried,
            is_held: self.is_held,
            awaits_connection: self.awaits_connection,
        }
    }

    fn from_wire(attempt: wire::Attempt) -> Result<Self, Malformed> {
        let at = |millis: u64| (millis > 0).then_some(Timestamp(millis));
        Ok(Self {
            in_flight: attempt.in_flight,
            started: attempt.started,
            failures: attempt.failures,
            last_start_at: at(attempt.last_start_at),
            next_retry_at: at(attempt.next_retry_at),
            deployment: DeploymentId::from_bytes(&attempt.deployment),
            failure: if attempt.failure.is_empty() {
                None
            } else {
                Some(state::AttemptFailure::decode(attempt.failure).map_err(|_| Malformed("failure"))?)
            },
            awaiting: Bytes::copy_from_slice(&attempt.awaiting),
            blocked: Blocked::ALL.into_iter().find(|blocked| blocked.name() == attempt.blocked),
            waits_for_rule: attempt.waits_for_rule,
            retries_limited: attempt.retries_limited,
            is_retried: attempt.is_retried,
            is_held: attempt.is_held,
            awaits_connection: attempt.awaits_connection,
        })
    }
}
