//! Which journals are sent, and what the verdict of a replay means for its invocation. Start at
//! [`verdict_without_replay`].

use std::ops::RangeInclusive;
use std::time::Duration;

use abide_admin_types::replays::{ReplayResult, VerdictName};
use abide_service_protocol::replay::{DECLARE_IT, Difference, NO_REPLAY, Recording, Verdict, failed};
use abide_types::InvocationId;

use crate::doubts::doubts_of;
use crate::facts::{Facts, HandlerType};

/// The time for one replay.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// The reason for a replay that has exceeded [`TIMEOUT`].
pub const TIMED_OUT: &str = "the replay timed out after 30 seconds";

/// A handler of the checked code.
#[derive(Debug, Clone)]
pub struct OfferedHandler {
    /// Its type.
    pub handler_type: HandlerType,
    /// Whether it replays its journal.
    pub can_replay: bool,
    /// The protocol versions of its SDK.
    pub protocols: RangeInclusive<u32>,
}

/// An SDK has passed the barrier, which ends the whole check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the check was aborted: in the replay of {id}, the SDK sent {message}, so it may have executed a step; {DECLARE_IT}"
)]
pub struct Escape {
    /// The invocation whose journal was sent.
    pub id: InvocationId,
    /// The name of the SDK's message.
    pub message: &'static str,
}

/// The verdict on a journal that must not or need not be sent. `None` if only a replay can tell.
pub fn verdict_without_replay(
    offered: Option<&OfferedHandler>,
    recording: &Recording,
    facts: &Facts,
) -> Option<Verdict> {
    let protocol = u32::from(recording.protocol.number());
    let reason = match offered {
        None => format!("the deployment lacks the handler {}/{}", recording.service, recording.handler),
        Some(offered) if offered.handler_type != facts.handler_type => "the handler has another type".to_owned(),
        Some(offered) if facts.is_pinned && !offered.protocols.contains(&protocol) => {
            let newest = offered.protocols.end();
            format!(
                "the deployment does not support its protocol version {protocol}: the newest of its SDK is {newest}, \
                 so use the SDK that has begun the invocation, in that version or a later one"
            )
        }
        Some(offered) if !offered.can_replay || !facts.can_replay => return Some(Verdict::Unchecked),
        // Without a recorded step, there is nothing to compare.
        Some(_) => return recording.probes().is_empty().then_some(Verdict::Compatible),
    };
    Some(Verdict::Incompatible(Difference { step: 0, recorded: "Input".to_owned(), reason, message: String::new() }))
}

/// The result of a check, without its target and its cause.
pub fn result_of(recording: &Recording, facts: &Facts, verdict: Verdict) -> Result<ReplayResult, Escape> {
    let compatible = ReplayResult { verdict: VerdictName::Compatible, ..ReplayResult::default() };
    let mut result = match verdict {
        Verdict::Compatible => compatible,
        Verdict::FailsAfterwards(_, message) if facts.excuses_failure(&message) => compatible,
        Verdict::FailsAfterwards(code, message) => unknown(failed(code, &message)),
        Verdict::OtherResult(difference) if facts.is_completed => {
            ReplayResult { verdict: VerdictName::Compatible, other_result: true, ..incompatible(difference) }
        }
        Verdict::Incompatible(difference) | Verdict::OtherResult(difference) => incompatible(difference),
        Verdict::Unchecked => ReplayResult { unchecked: true, ..unknown(NO_REPLAY.to_owned()) },
        Verdict::Unknown(reason) => unknown(reason),
        Verdict::Escaped(message) => return Err(Escape { id: recording.id, message }),
    };
    result.invocation_id = recording.id.to_string();
    if result.verdict == VerdictName::Compatible && !facts.is_completed {
        result.doubts = doubts_of(recording, facts);
    }
    Ok(result)
}

fn unknown(reason: String) -> ReplayResult {
    ReplayResult { verdict: VerdictName::Unknown, reason: Some(reason), ..ReplayResult::default() }
}

fn incompatible(difference: Difference) -> ReplayResult {
    ReplayResult {
        verdict: VerdictName::Incompatible,
        step: Some(difference.step),
        reason: Some(difference.to_string()),
        message: Some(difference.message).filter(|message| !message.is_empty()),
        ..ReplayResult::default()
    }
}
