//! Encodes the results of changes of schedules.

use abide_rpc::proto::partition as wire;
use abide_rpc::proto::partition::schedule_outcome::Kind;

use crate::api::ScheduleOutcome;
use crate::protocol::Malformed;

pub(crate) fn outcome_to_wire(outcome: ScheduleOutcome) -> wire::ScheduleOutcome {
    let empty = wire::Empty {};
    let kind = match outcome {
        ScheduleOutcome::Done => Kind::Done(empty),
        ScheduleOutcome::NotFound => Kind::NotFound(empty),
        ScheduleOutcome::Conflict(version) => Kind::Conflict(version),
        ScheduleOutcome::Busy => Kind::Busy(empty),
    };
    wire::ScheduleOutcome { kind: Some(kind) }
}

pub(crate) fn outcome_from_wire(outcome: &wire::ScheduleOutcome) -> Result<ScheduleOutcome, Malformed> {
    Ok(match outcome.kind {
        Some(Kind::Done(_)) => ScheduleOutcome::Done,
        Some(Kind::NotFound(_)) => ScheduleOutcome::NotFound,
        Some(Kind::Conflict(version)) => ScheduleOutcome::Conflict(version),
        Some(Kind::Busy(_)) => ScheduleOutcome::Busy,
        None => return Err(Malformed("schedule outcome")),
    })
}
