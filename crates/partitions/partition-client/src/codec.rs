//! Encodes requests and responses as protobuf messages, which contain the commands of the state
//! machine.

mod concurrency;
mod ranking;
mod scan;
mod schedule;
mod summary;
mod time;

use abide_rpc::proto::partition as wire;
use abide_schema::Caller;
use abide_state_machine::proto::{self as state, command::Kind as Command};
use abide_types::{CodeVersion, DeploymentId, InvocationId, InvocationTarget, PartitionId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

pub use self::time::millis;
use crate::Refusal;
use crate::api::{
    Accepted, DeploymentChoice, Finished, HeldMemory, IngestOutcome, InvocationInfo, InvocationStatus, OperateOutcome,
    RestartOutcome, Unsuitable,
};
use crate::protocol::{Malformed, Mode, Request, Response, Restart};
use crate::scan::{ScanPage, ScanRequest};
use crate::summary::{PartitionSummary, SummaryFilter};

impl Request {
    /// Encodes the request for a call to another node.
    pub fn encode(self, partition: PartitionId) -> Bytes {
        use wire::request::Kind;
        let kind = match self {
            Self::Invoke { invoke, mode } => Kind::Invoke(wire::Invoke {
                invoke: invoke.encode_to_vec().into(),
                wait: mode == Mode::Call,
                attaches: mode == Mode::CallInTwoSteps,
            }),
            Self::Ingest(invokes) => Kind::Ingest(wire::Ingest {
                invokes: invokes.iter().map(|invoke| invoke.encode_to_vec().into()).collect(),
            }),
            Self::Attach(invocation) => Kind::Attach(invocation.into()),
            Self::Output(invocation) => Kind::Output(invocation.into()),
            Self::Propose(command) => Kind::Propose(state::Command { kind: Some(command) }.encode_to_vec().into()),
            Self::Resume(invocation, deployment) => Kind::Resume(wire::Resume {
                id: invocation.into(),
                deployment: Some(deployment_choice_to_wire(deployment)),
            }),
            Self::Restart(restart) => Kind::Restart(wire::Restart {
                id: restart.id.into(),
                new_id: restart.new_id.into(),
                from: restart.from,
                force: restart.force,
                continuation: restart.continuation.map(|continuation| continuation.encode_to_vec().into()),
                deployment: Some(deployment_choice_to_wire(restart.deployment)),
            }),
            Self::ChangeInstance(change) => Kind::ChangeInstance(change),
            Self::ReadStream(read) => Kind::ReadStream(read.encode_to_vec().into()),
            Self::ConcurrencyState => Kind::ConcurrencyState(wire::Empty {}),
            Self::Summarize(filter) => Kind::Summarize(filter.into_wire()),
            Self::SnapshotRepository(request) => Kind::SnapshotRepository(request),
            Self::Get(invocation) => Kind::Get(invocation.into()),
            Self::Scan(scan) => Kind::Scan(scan.into_wire()),
        };
        wire::Request { partition: partition.0.into(), kind: Some(kind) }.encode_to_vec().into()
    }

    /// Decodes a request from another node, and returns it with its partition.
    ///
    /// # Errors
    /// The request is malformed, comes from a later version, or is not meant for a leader.
    pub fn from_wire(request: wire::Request) -> Result<(PartitionId, Self), Malformed> {
        use wire::request::Kind;
        let partition = PartitionId(u16::try_from(request.partition).map_err(|_| Malformed("partition"))?);
        let id = |bytes: Bytes| InvocationId::from_bytes(&bytes).ok_or(Malformed("invocation id"));
        let request = match request.kind.ok_or(Malformed("request"))? {
            Kind::Invoke(invoke) => Self::Invoke {
                invoke: state::Invoke::decode(invoke.invoke).map_err(|_| Malformed("invoke"))?,
                mode: match (invoke.wait, invoke.attaches) {
                    (true, _) => Mode::Call,
                    (false, true) => Mode::CallInTwoSteps,
                    (false, false) => Mode::Send,
                },
            },
            Kind::Ingest(ingest) => {
                let invokes = ingest.invokes.into_iter().map(state::Invoke::decode);
                let invokes = invokes.collect::<Result<_, _>>();
                Self::Ingest(invokes.map_err(|_| Malformed("invoke"))?)
            }
            Kind::Attach(bytes) => Self::Attach(id(bytes)?),
            Kind::Output(bytes) => Self::Output(id(bytes)?),
            Kind::Propose(bytes) => {
                let command = decode::<state::Command>(bytes)?.kind;
                Self::Propose(command.ok_or(Malformed("command"))?)
            }
            // Version 0.8.0 sends these five commands in fields of their own.
            Kind::Signal(bytes) => Self::Propose(Command::Signal(decode(bytes)?)),
            Kind::Operate(bytes) => Self::Propose(Command::Operate(decode(bytes)?)),
            Kind::MutateState(bytes) => Self::Propose(Command::MutateState(decode(bytes)?)),
            Kind::PauseQueue(bytes) => Self::Propose(Command::PauseQueue(decode(bytes)?)),
            Kind::ChangeSchedule(bytes) => Self::Propose(Command::ChangeSchedule(decode(bytes)?)),
            Kind::Resume(resume) => Self::Resume(id(resume.id)?, deployment_choice_from_wire(resume.deployment)?),
            Kind::Restart(restart) => Self::Restart(Restart {
                id: id(restart.id)?,
                new_id: id(restart.new_id)?,
                from: restart.from,
                force: restart.force,
                continuation: restart.continuation.map(decode).transpose()?,
                deployment: deployment_choice_from_wire(restart.deployment)?,
            }),
            Kind::ChangeInstance(change) => Self::ChangeInstance(change),
            Kind::ReadStream(bytes) => Self::ReadStream(decode(bytes)?),
            Kind::ConcurrencyState(_) => Self::ConcurrencyState,
            Kind::Summarize(filter) => Self::Summarize(SummaryFilter::from_wire(filter)?),
            Kind::SnapshotRepository(request) => Self::SnapshotRepository(request),
            Kind::Get(bytes) => Self::Get(id(bytes)?),
            Kind::Scan(scan) => Self::Scan(ScanRequest::from_wire(scan)?),
            // Handled by every replica, not only by the leader.
            Kind::FetchState(_) | Kind::SalvageDryRun(_) | Kind::AcceptFormerStore(_) | Kind::RejectFormerStore(_) => {
                return Err(Malformed("request"));
            }
        };
        Ok((partition, request))
    }
}

fn decode<M: prost::Message + Default>(bytes: Bytes) -> Result<M, Malformed> {
    M::decode(bytes).map_err(|_| Malformed("message of the state machine"))
}

impl Response {
    /// Encodes the response to a call from another node.
    pub fn encode(self) -> Bytes {
        use wire::response::Kind;
        let empty = wire::Empty {};
        let kind = match self {
            Self::NotLeader => Kind::NotLeader(empty),
            Self::Overloaded => Kind::Overloaded(empty),
            Self::Refused(refusal) => Kind::Refused(wire::Refused { reason: refusal.name().to_owned() }),
            Self::Stopped(reason) => Kind::Stopped(reason),
            Self::Accepted(accepted) => Kind::Accepted(wire::Accepted {
                new: accepted.new,
                execute_at: accepted.execute_at.map_or(0, |at| at.0),
            }),
            Self::IngestOutcome(ingested) => Kind::IngestOutcome(wire::IngestOutcome { known: ingested.known }),
            Self::Finished(finished) => Kind::Finished(wire::Finished {
                outcome: abide_state_machine::outcome_to_stored(finished.outcome).encode_to_vec().into(),
                expires_at: finished.expires_at.map_or(0, |at| at.0),
                target: state::Target::from(&finished.target).encode_to_vec().into(),
            }),
            Self::NotReady => Kind::NotReady(empty),
            Self::NotFound => Kind::NotFound(empty),
            Self::Pending => Kind::Pending(empty),
            Self::Done => Kind::Done(empty),
            Self::Unsuitable(why) => Kind::Unsuitable(unsuitable_to_wire(why)),
            Self::OperateOutcome(operated) => Kind::OperateOutcome(index_of(&OPERATED, operated)),
            Self::RestartOutcome(RestartOutcome::UnclearAnswer(awakeable)) => {
                Kind::UnclearAnswer(awakeable.to_string())
            }
            Self::RestartOutcome(restarted) => Kind::RestartOutcome(index_of(&RESTARTED, restarted)),
            Self::ScheduleOutcome(outcome) => Kind::ScheduleOutcome(schedule::outcome_to_wire(outcome)),
            Self::ConcurrencyState(state) => Kind::ConcurrencyState(concurrency::into_wire(state)),
            Self::InstanceChanges(changes) => Kind::InstanceChanges(changes),
            Self::Leased(lease) => Kind::Leased(lease.as_secs()),
            Self::StreamReply(reply) => Kind::StreamReply(reply.encode_to_vec().into()),
            Self::StreamPage(page) => Kind::StreamPage(page.encode_to_vec().into()),
            Self::Summary(summary) => Kind::Summary(summary.into_wire()),
            Self::SnapshotRepository(reply) => Kind::SnapshotRepository(reply),
            Self::Infos(infos) => Kind::Infos(wire::Infos { infos: infos.into_iter().map(info_to_wire).collect() }),
            Self::Scanned(page) => Kind::Scanned(page.into_wire()),
            Self::Unreadable(reason) => Kind::Unreadable(reason),
        };
        wire::Response { kind: Some(kind) }.encode_to_vec().into()
    }

    /// Decodes the response of the leader of `partition`.
    ///
    /// # Errors
    /// The response is malformed or comes from a later version.
    pub fn decode(payload: Bytes, partition: PartitionId) -> Result<Self, Malformed> {
        use wire::response::Kind;
        let response = wire::Response::decode(payload).map_err(|_| Malformed("response"))?;
        Ok(match response.kind.ok_or(Malformed("response"))? {
            Kind::NotLeader(_) => Self::NotLeader,
            Kind::Overloaded(_) => Self::Overloaded,
            Kind::Refused(wire::Refused { reason }) => {
                let known = Refusal::ALL.into_iter().find(|refusal| refusal.name() == reason);
                Self::Refused(known.unwrap_or(Refusal::Handler))
            }
            Kind::Stopped(reason) => Self::Stopped(reason),
            Kind::Accepted(accepted) => {
                Self::Accepted(Accepted { new: accepted.new, execute_at: some_time(accepted.execute_at) })
            }
            Kind::IngestOutcome(ingested) => Self::IngestOutcome(IngestOutcome { known: ingested.known }),
            Kind::Finished(finished) => {
                let outcome = state::Outcome::decode(finished.outcome).map_err(|_| Malformed("outcome"))?;
                let target = state::Target::decode(finished.target).map_err(|_| Malformed("target"))?;
                Self::Finished(Finished {
                    outcome: abide_state_machine::outcome_from_stored(outcome),
                    expires_at: some_time(finished.expires_at),
                    target: InvocationTarget::from(&target),
                    memory: HeldMemory::default(),
                })
            }
            Kind::NotReady(_) => Self::NotReady,
            Kind::NotFound(_) => Self::NotFound,
            Kind::Pending(_) => Self::Pending,
            Kind::Done(_) => Self::Done,
            Kind::OperateOutcome(operated) => {
                Self::OperateOutcome(at_index(&OPERATED, operated).ok_or(Malformed("answer"))?)
            }
            Kind::RestartOutcome(restarted) => {
                Self::RestartOutcome(at_index(&RESTARTED, restarted).ok_or(Malformed("answer"))?)
            }
            Kind::UnclearAnswer(awakeable) => {
                let awakeable = awakeable.parse().map_err(|_| Malformed("answer"))?;
                Self::RestartOutcome(RestartOutcome::UnclearAnswer(awakeable))
            }
            Kind::Unsuitable(why) => Self::Unsuitable(unsuitable_from_wire(&why)?),
            Kind::ScheduleOutcome(outcome) => Self::ScheduleOutcome(schedule::outcome_from_wire(&outcome)?),
            Kind::ConcurrencyState(state) => Self::ConcurrencyState(concurrency::from_wire(partition, state)?),
            Kind::InstanceChanges(changes) => Self::InstanceChanges(changes),
            Kind::Leased(seconds) => Self::Leased(std::time::Duration::from_secs(seconds)),
            Kind::StreamReply(bytes) => Self::StreamReply(decode(bytes)?),
            Kind::StreamPage(bytes) => Self::StreamPage(decode(bytes)?),
            Kind::Summary(summary) => Self::Summary(PartitionSummary::from_wire(summary)?),
            Kind::SnapshotRepository(reply) => Self::SnapshotRepository(reply),
            Kind::Infos(infos) => Self::Infos(
                infos.infos.into_iter().map(|info| info_from_wire(info, partition)).collect::<Result<_, _>>()?,
            ),
            Kind::Scanned(page) => Self::Scanned(ScanPage::from_wire(page)?),
            Kind::Unreadable(reason) => Self::Unreadable(reason),
        })
    }
}

fn some_time(millis: u64) -> Option<Timestamp> {
    (millis > 0).then_some(Timestamp(millis))
}

fn status_to_wire(status: InvocationStatus) -> u32 {
    status as u32
}

fn status_from_wire(status: u32) -> Option<InvocationStatus> {
    InvocationStatus::ALL.get(status as usize).copied()
}

const OPERATED: [OperateOutcome; 8] = [
    OperateOutcome::Done,
    OperateOutcome::Appended,
    OperateOutcome::NotFound,
    OperateOutcome::AlreadyCompleted,
    OperateOutcome::NotCompleted,
    OperateOutcome::WrongState,
    OperateOutcome::CannotMove,
    OperateOutcome::Spared,
];

const RESTARTED: [RestartOutcome; 7] = [
    RestartOutcome::Done,
    RestartOutcome::NotFound,
    RestartOutcome::StillRunning,
    RestartOutcome::NotStarted,
    RestartOutcome::NoInput,
    RestartOutcome::Unsupported,
    RestartOutcome::Incomplete,
];

fn index_of<T: PartialEq>(table: &[T], answer: T) -> u32 {
    let index = table.iter().position(|known| *known == answer);
    index.and_then(|index| u32::try_from(index).ok()).unwrap_or(u32::MAX)
}

fn at_index<T: Copy>(table: &[T], index: u32) -> Option<T> {
    table.get(index as usize).copied()
}

fn deployment_choice_to_wire(deployment: DeploymentChoice) -> wire::DeploymentChoice {
    wire::DeploymentChoice {
        latest: deployment == DeploymentChoice::Latest,
        deployment: match deployment {
            DeploymentChoice::Deployment(id) => id.into(),
            DeploymentChoice::Keep | DeploymentChoice::Latest => Bytes::new(),
        },
    }
}

fn deployment_choice_from_wire(deployment: Option<wire::DeploymentChoice>) -> Result<DeploymentChoice, Malformed> {
    let deployment = deployment.unwrap_or_default();
    Ok(match (deployment.latest, deployment.deployment.is_empty()) {
        (true, _) => DeploymentChoice::Latest,
        (false, true) => DeploymentChoice::Keep,
        (false, false) => DeploymentChoice::Deployment(deployment_id(&deployment.deployment)?),
    })
}

fn deployment_id(bytes: &Bytes) -> Result<DeploymentId, Malformed> {
    DeploymentId::from_bytes(bytes).ok_or(Malformed("deployment"))
}

fn unsuitable_to_wire(why: Unsuitable) -> wire::Unsuitable {
    match why {
        Unsuitable::Unknown => wire::Unsuitable::default(),
        Unsuitable::Protocol { deployment, bound, min, max } => {
            wire::Unsuitable { deployment: deployment.into(), bound, min, max }
        }
    }
}

fn unsuitable_from_wire(why: &wire::Unsuitable) -> Result<Unsuitable, Malformed> {
    if why.deployment.is_empty() {
        return Ok(Unsuitable::Unknown);
    }
    Ok(Unsuitable::Protocol {
        deployment: deployment_id(&why.deployment)?,
        bound: why.bound,
        min: why.min,
        max: why.max,
    })
}

fn info_to_wire(info: InvocationInfo) -> wire::Info {
    let invocation = state::Invocation {
        target: Some(state::Target::from(&info.target)),
        concurrency_scope: info.scope.map(|scope| Box::new(state::ConcurrencyScope { scope, limit_key: None })),
        tenant: info.tenant.unwrap_or_default(),
        created_at: info.created_at.0,
        modified_at: info.modified_at.0,
        execute_at: info.execute_at.map_or(0, |at| at.0),
        idempotency_key: info.idempotency_key,
        invoked_by: info.invoked_by.map_or_else(Bytes::new, Bytes::from),
        pinned: info.deployment.map(|deployment| state::Pinned {
            deployment: deployment.into(),
            protocol: 0,
            code_version: info.code_version.map_or(0, CodeVersion::get),
        }),
        journal_length: info.journal_length,
        restarted_as: info.restarted_as.map_or_else(Bytes::new, Bytes::from),
        outcome: info.outcome.map(abide_state_machine::outcome_to_stored),
        ..Default::default()
    };
    wire::Info {
        id: Bytes::from(info.id),
        invocation: invocation.encode_to_vec().into(),
        status: status_to_wire(info.status),
        retry_count: info.retry_count,
        last_failure: info.last_failure.map(|(code, message, documented_code)| wire::LastFailure {
            code: code.into(),
            message,
            documented_code,
        }),
    }
}

fn info_from_wire(info: wire::Info, partition: PartitionId) -> Result<InvocationInfo, Malformed> {
    let invocation = state::Invocation::decode(info.invocation).map_err(|_| Malformed("invocation"))?;
    let id = InvocationId::from_bytes(&info.id).ok_or(Malformed("invocation id"))?;
    let status = status_from_wire(info.status).ok_or(Malformed("status"))?;
    Ok(InvocationInfo {
        retry_count: info.retry_count,
        last_failure: info
            .last_failure
            .map(|failure| (u16::try_from(failure.code).unwrap_or(500), failure.message, failure.documented_code)),
        ..describe(id, partition, status, &invocation)
    })
}

/// Describes an invocation from its row.
pub fn describe(
    id: InvocationId,
    partition: PartitionId,
    status: InvocationStatus,
    invocation: &state::Invocation,
) -> InvocationInfo {
    let target = InvocationTarget::from(&invocation.target.clone().unwrap_or_default());
    let scope = invocation.concurrency_scope.as_ref().map(|scoped| scoped.scope.clone());
    let tenant = scope.clone().or_else(|| tenant_of_nested_call(id, &target, invocation));
    InvocationInfo {
        id,
        partition,
        target,
        scope,
        tenant,
        status,
        idempotency_key: invocation.idempotency_key.clone(),
        invoked_by: InvocationId::from_bytes(&invocation.invoked_by),
        created_at: Timestamp(invocation.created_at),
        modified_at: Timestamp(invocation.modified_at),
        execute_at: some_time(invocation.execute_at),
        deployment: invocation.pinned.as_ref().and_then(deployment_of),
        code_version: invocation.pinned.as_ref().and_then(|pinned| CodeVersion::new(pinned.code_version)),
        journal_length: invocation.journal_length,
        restarted_as: InvocationId::from_bytes(&invocation.restarted_as),
        retry_count: 0,
        next_retry_at: None,
        last_failure: None,
        outcome: invocation.outcome.clone().map(abide_state_machine::outcome_from_stored),
    }
}

/// The tenant that owns an invocation without a scope. Both the stored tenant and the partition key must name it.
///
/// The partition key alone proves nothing: the callees of the object `Customer/acme` have the same one as those of the
/// scope `acme`. The stored tenant alone would include the calls of objects that all tenants share.
fn tenant_of_nested_call(id: InvocationId, target: &InvocationTarget, row: &state::Invocation) -> Option<String> {
    let is_owned = !row.tenant.is_empty() && target.is_placed_by_scope(id, &row.tenant);
    is_owned.then(|| row.tenant.clone())
}

/// The pinned deployment; `None` if its id is malformed.
pub fn deployment_of(pinned: &state::Pinned) -> Option<DeploymentId> {
    DeploymentId::from_bytes(&pinned.deployment)
}

/// Where an invocation comes from.
pub fn caller_of(row: &state::Invocation) -> Caller {
    let standby = row.standby.as_ref().and_then(|standby| DeploymentId::from_bytes(&standby.deployment));
    standby.map_or(Caller::Released, Caller::Standby)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_tenant_owns_a_call_without_a_scope_only_if_the_row_and_the_partition_key_name_it() {
        for (placed_by, key, stored_tenant, owner) in [
            ("acme", None, "acme", Some("acme")),
            ("acme", None, "", None),
            ("acme", None, "bolt", None),
            ("", None, "", None),
            ("acme", Some("acme"), "acme", None),
            ("stock", Some("stock"), "acme", None),
        ] {
            let id = InvocationId::new(abide_types::PartitionKey::of_key(placed_by), [1; 16]);
            let target = state::Target { key: key.map(str::to_owned), ..Default::default() };
            let row = state::Invocation { target: Some(target), tenant: stored_tenant.into(), ..Default::default() };
            let local = describe(id, PartitionId(0), InvocationStatus::Running, &row);
            assert_eq!(local.tenant.as_deref(), owner, "{placed_by} {key:?} {stored_tenant}");
            let remote = info_from_wire(info_to_wire(local), PartitionId(0)).expect("a valid message");
            assert_eq!(remote.tenant.as_deref(), owner);
        }
    }

    /// Bytes that often decode: valid tags with arbitrary content.
    fn near_messages() -> impl Strategy<Value = Bytes> {
        let part = (1u8..20, 0usize..24, prop::collection::vec(any::<u8>(), 24));
        prop::collection::vec(part, 0..4).prop_map(|parts| {
            let mut bytes = Vec::new();
            for (field, length, value) in parts {
                if field < 16 {
                    bytes.extend([field << 3 | 2, length as u8]);
                } else {
                    bytes.extend([field << 3 & 0x7f | 0x82, 1, length as u8]);
                }
                bytes.extend(&value[..length]);
            }
            bytes.into()
        })
    }

    #[test]
    fn commands_are_read_from_the_fields_of_the_last_release() {
        let commands = [
            (5, Command::Signal(Default::default())),
            (6, Command::Operate(Default::default())),
            (32, Command::MutateState(Default::default())),
            (42, Command::PauseQueue(Default::default())),
            (45, Command::ChangeSchedule(Default::default())),
        ];
        for (field, command) in commands {
            let mut released = Vec::new();
            prost::encoding::bytes::encode(field, &Bytes::new(), &mut released);
            let current = Request::Propose(command.clone()).encode(PartitionId(0));
            for encoded in [released.into(), current] {
                let decoded = Request::from_wire(wire::Request::decode(encoded).expect("a request"));
                assert!(matches!(decoded, Ok((_, Request::Propose(same))) if same == command), "field {field}");
            }
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_messages_never_panics(bytes in near_messages()) {
            if let Ok(request) = wire::Request::decode(bytes.clone()) {
                let _ = Request::from_wire(request);
            }
            let _ = Response::decode(bytes, PartitionId(1));
        }
    }
}
