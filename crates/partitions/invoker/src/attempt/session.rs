//! Validates the frames of one attempt and converts them to effects. Does no I/O. Start at
//! [`Session::on_frame`].

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_encryption::SecretHeaders;
use abide_pacing::LimitedPlace;
use abide_schema::Schema;
use abide_service_protocol::{
    AttachTarget, Await, AwaitError, Command, ErrorCode, Failure, Frame, FrameError, MessageClass, MessageType,
    Notification, NotificationId, Outcome, ProtocolVersion, RawEntry, awaiting, invocation_code, proto,
};
use abide_types::{DeploymentId, Feature, HandlerKind, STREAMS_SERVICE, ServiceKind, Timestamp};
use prost::Message;
use tokio::sync::watch;

use crate::api::{Attempt, Effect, LargeValue, PinnedDeployment, RelatedCommand, ResolvedTarget, Retry, ToAttempt};
use crate::attempt::lengths::check_lengths;
use crate::attempt::plan::Plan;
use crate::attempt::shared::Shared;
use crate::attempt::waits::{Awaited, Waits};
use crate::failure::{AttemptError, Details};
use crate::transport::outgoing::Outgoing;

/// The protocol state of one attempt.
pub(crate) struct Session {
    deployment: DeploymentId,
    version: ProtocolVersion,
    service_kind: ServiceKind,
    handler_kind: HandlerKind,
    schema: watch::Receiver<Arc<Schema>>,
    limits: Limits,
    secret_headers: SecretHeaders,
    /// The deployment to pin with the first entry; `None` if it is already pinned.
    unpinned: Option<PinnedDeployment>,
    /// Number of replayed entries. Notifications with a lower index are among them.
    replayed: u32,
    /// Number of commands, including replayed ones.
    commands: u32,
    has_output: bool,
    /// Runs whose result was proposed in this attempt.
    proposed: BTreeSet<u32>,
    /// Proposed runs for which the endpoint expects an ack instead of the result.
    wants_ack: BTreeSet<u32>,
    /// The number of runs (steps) that have begun and have no result yet.
    open_runs: usize,
    /// Whether the endpoint has reported in this attempt what it waits for.
    has_awaited: bool,
    /// Whether the journal has a command that can take long, other than a run.
    has_waits: bool,
    waits: Waits,
    /// See [`ToAttempt::YieldPlace`].
    place: Option<LimitedPlace>,
    /// When the handler's sleep ends, if a sleep is the last entry of the journal.
    wakes_up_at: Option<Timestamp>,
}

/// Configured limits for messages of endpoints.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Maximum nesting of awaited futures.
    pub(crate) await_depth_max: usize,
    /// Whether calls can have scopes and limit keys.
    pub(crate) scopes: bool,
    /// The version of the partition's state machine.
    pub(crate) state_machine: u32,
}

/// What to do with a result that the endpoint has proposed for a run.
#[expect(clippy::large_enum_variant, reason = "the effect is passed on at once")]
pub(crate) enum ProposalResult {
    /// The result must be stored.
    Effect(Effect),
    /// The proposal is a duplicate.
    Nothing,
}

fn is_wait(ty: MessageType) -> bool {
    use MessageType::{AttachInvocation, Call, GetPromise, Sleep};
    matches!(ty, Sleep | Call | GetPromise | AttachInvocation)
}

fn wakes_up_at(command: &Command) -> Option<Timestamp> {
    match command {
        Command::Sleep { wake_up_at, .. } => Some(*wake_up_at),
        _ => None,
    }
}

impl Session {
    pub(crate) fn new(shared: &Shared, plan: &Plan, attempt: &Attempt) -> Self {
        let Attempt { target, journal, .. } = attempt;
        let options = &shared.options;
        let commands = journal.iter().filter(|entry| entry.is_command()).count();
        let output = MessageType::Output.code();
        let count = |ty: MessageType| journal.iter().filter(|entry| entry.ty == ty.code()).count();
        let runs = count(MessageType::Run);
        let open_runs = match runs {
            0 => 0,
            _ => runs.saturating_sub(count(MessageType::RunCompletion)),
        };
        Self {
            deployment: plan.deployment,
            version: plan.version,
            service_kind: target.service_kind,
            handler_kind: target.handler_kind,
            schema: shared.schema.clone(),
            limits: Limits {
                await_depth_max: options.await_depth_max,
                scopes: options.scopes,
                state_machine: attempt.state_machine,
            },
            secret_headers: options.secret_headers.clone(),
            unpinned: plan.unpinned,
            replayed: u32::try_from(journal.len()).unwrap_or(u32::MAX),
            commands: u32::try_from(commands).unwrap_or(u32::MAX),
            has_output: journal.iter().any(|entry| entry.ty == output),
            proposed: BTreeSet::new(),
            wants_ack: BTreeSet::new(),
            open_runs,
            has_awaited: false,
            has_waits: journal.iter().any(|entry| entry.message_type().is_some_and(is_wait)),
            waits: Waits::of(journal),
            place: None,
            wakes_up_at: journal
                .last()
                .filter(|entry| entry.ty == MessageType::Sleep.code())
                .and_then(|entry| wakes_up_at(&Command::decode(entry).ok()?)),
        }
    }

    /// Whether the handler executes a step that it cannot interrupt.
    pub(crate) fn is_running_step(&self) -> bool {
        self.open_runs > 0
    }

    /// The number of commands so far, including the replayed ones.
    pub(crate) fn commands(&self) -> u32 {
        self.commands
    }

    /// Whether the attempt has begun with the entry at `index` of the journal.
    pub(crate) fn has_replayed(&self, index: u32) -> bool {
        index < self.replayed
    }

    /// See [`Waits::first_current_sleep`].
    pub(crate) fn first_current_sleep(&self) -> u32 {
        self.waits.first_current_sleep()
    }

    /// Whether the handler runs no step, and awaits another invocation.
    pub(crate) fn awaits_call(&self) -> bool {
        !self.is_running_step() && self.waits.awaited() == Some(Awaited::Callee)
    }

    /// Whether a silent handler probably waits for a notification. It may also compute outside of a step.
    pub(crate) fn may_wait(&self) -> bool {
        !self.is_running_step() && (self.has_awaited || self.commands > 1)
    }

    /// When the handler's sleep ends. `None` unless the sleep is the last entry, and no step or call is open.
    pub(crate) fn sleeps_until(&self) -> Option<Timestamp> {
        self.wakes_up_at.filter(|_| self.open_runs == 0 && self.waits.calls == 0)
    }

    /// Whether the handler runs no step, and waits according to its endpoint or its journal.
    ///
    /// Before protocol 7, an endpoint does not report what it waits for, and an awakeable leaves no trace in the
    /// journal. Silence has to do there. That repeats no step, because all handlers of those SDKs replay.
    pub(crate) fn is_waiting(&self) -> bool {
        self.open_runs == 0
            && (self.waits.awaited().is_some() || self.wakes_up_at.is_some() || !self.version.has_await_trees())
    }

    /// The place that the handler can give up now, because it only waits for another invocation or a client.
    pub(crate) fn spare_place(&self) -> Option<&LimitedPlace> {
        let may_await_signal = || !self.version.has_await_trees() && self.may_wait() && self.wakes_up_at.is_none();
        self.place.as_ref().filter(|place| match self.waits.awaited() {
            _ if self.is_running_step() => false,
            Some(Awaited::Callee) => true,
            Some(Awaited::Callback) => !place.counts_callbacks,
            Some(Awaited::Time) => false,
            None => !place.counts_callbacks && may_await_signal(),
        })
    }

    /// Validates a frame and appends its effects to `effects`. An error or a terminal effect ends
    /// the attempt.
    pub(crate) fn on_frame(&mut self, frame: Frame, effects: &mut Vec<Effect>) -> Result<(), AttemptError> {
        let effect = match MessageType::from_code(frame.ty) {
            Some(MessageType::Suspension) => self.on_suspension(frame)?,
            Some(MessageType::Error) => return Err(self.on_error(frame)),
            Some(MessageType::End) => self.on_end()?,
            Some(MessageType::ProposeRunCompletion) => match self.on_proposal(frame)? {
                ProposalResult::Effect(effect) => effect,
                ProposalResult::Nothing => return Ok(()),
            },
            Some(MessageType::AwaitingOn) => match self.on_awaiting(frame)? {
                Some(effect) => effect,
                None => return Ok(()),
            },
            Some(MessageType::GetStateEphemeral) => self.on_ephemeral_read(frame)?,
            Some(ty) if ty.class() == MessageClass::Command && ty != MessageType::Input => {
                self.on_command(ty, frame)?
            }
            Some(ty) => return Err(AttemptError::protocol(format!("unexpected message {ty}"))),
            None => {
                return Err(AttemptError::protocol(format!("unknown message type {:#06x}", frame.ty)));
            }
        };
        if let Effect::Command { .. } | Effect::RunProposal { .. } = effect
            && let Some(pinned) = self.unpinned.take()
        {
            effects.push(Effect::Pinned(pinned));
        }
        effects.push(effect);
        Ok(())
    }

    /// Converts a message of the leader to frames for the endpoint.
    pub(crate) fn on_message(&mut self, message: ToAttempt, out: &mut Outgoing) {
        match message {
            ToAttempt::Overflow | ToAttempt::StepDown => {}
            ToAttempt::YieldPlace(place) => self.place = Some(place),
            ToAttempt::Notification { entry, large_value, .. } => {
                self.waits.add(&entry);
                self.wakes_up_at = None;
                if let Some(completion_id) = self.ack_of(&entry, large_value.as_deref()) {
                    out.put_message(
                        MessageType::ProposeRunCompletionAck,
                        &proto::ProposeRunCompletionAck { completion_id },
                    );
                } else {
                    out.put_entry(entry, large_value);
                }
            }
            ToAttempt::CommandAck { command_index } => {
                out.put_message(MessageType::CommandAck, &proto::CommandAck { command_index });
            }
            ToAttempt::StateValue { completion, value } => {
                use proto::get_state_ephemeral_notification::Result;
                let result = match value {
                    Some(content) => Result::Value(proto::Value { content }),
                    None => Result::Void(proto::Void {}),
                };
                out.put_message(
                    MessageType::GetStateEphemeralNotification,
                    &proto::GetStateEphemeralNotification { ephemeral_completion_id: completion, result: Some(result) },
                );
            }
        }
    }

    fn ack_of(&mut self, entry: &RawEntry, large_value: Option<&LargeValue>) -> Option<u32> {
        if entry.ty != MessageType::RunCompletion.code() || self.wants_ack.is_empty() {
            return None;
        }
        let outline = large_value.map(|value| entry.outline(entry.payload.len(), value.size));
        match Notification::decode(outline.as_ref().unwrap_or(entry)).ok()?.id {
            NotificationId::Completion(id) => self.wants_ack.remove(&id).then_some(id),
            NotificationId::Signal(_) | NotificationId::NamedSignal(_) => None,
        }
    }

    fn on_command(&mut self, ty: MessageType, frame: Frame) -> Result<Effect, AttemptError> {
        let mut entry = RawEntry { ty: frame.ty, payload: frame.payload };
        let related = |name: String| RelatedCommand {
            index: Some(self.commands),
            name: Some(name).filter(|name| !name.is_empty()),
            ty: Some(ty.code()),
        };
        let (callee, wakes_up_at) = Command::decode(&entry)
            .map_err(|error| AttemptError::coded(error.code(), error.to_string()))
            .and_then(|command| {
                self.check_permission(ty)?;
                self.check_awakeable(&command)?;
                check_lengths(&command)
                    .map_err(|error| AttemptError::coded(ErrorCode::Rt0017, format!("{ty}: {error}")))?;
                Ok((self.callee(&command)?, wakes_up_at(&command)))
            })
            .map_err(|error| error.related_to(related(entry.command_name())))?;
        if callee.is_some() {
            self.secret_headers.encrypt_call(&mut entry);
        }
        self.commands += 1;
        self.wakes_up_at = wakes_up_at;
        self.waits.add(&entry);
        self.has_waits |= is_wait(ty);
        self.has_output |= ty == MessageType::Output;
        self.open_runs += usize::from(ty == MessageType::Run);
        Ok(Effect::Command { entry, callee, ack: frame.requested_ack })
    }

    fn check_permission(&self, ty: MessageType) -> Result<(), AttemptError> {
        use MessageType as T;
        let refuse = |reason: &str| Err(AttemptError::coded(ErrorCode::Rt0017, format!("{ty}: {reason}")));
        match ty {
            T::GetLazyState | T::GetLazyStateKeys | T::GetEagerState | T::GetEagerStateKeys | T::GetStateEphemeral
                if !self.service_kind.is_keyed() =>
            {
                refuse("a plain service has no state")
            }
            T::SetState | T::ClearState | T::ClearAllState if !self.handler_kind.writes_state() => {
                refuse(if self.service_kind.is_keyed() {
                    "a shared handler cannot change state"
                } else {
                    "a plain service has no state"
                })
            }
            T::GetPromise | T::PeekPromise | T::CompletePromise if self.service_kind != ServiceKind::Workflow => {
                refuse("only workflows have promises")
            }
            _ => Ok(()),
        }
    }

    /// Partitions change to version 13 one after the other. One that is behind would drop the answer to an awakeable
    /// with a secret, so the attempt fails and a later one sends the answer.
    fn check_awakeable(&self, command: &Command) -> Result<(), AttemptError> {
        let has_secret = matches!(command, Command::CompleteAwakeable { id, .. } if id.run.is_secret());
        if has_secret && !Feature::SecretAwakeables.is_in(self.limits.state_machine) {
            let message = "cannot complete an awakeable whose id has a secret: \
                           the attempt began before the upgrade was finalized";
            return Err(AttemptError::coded(ErrorCode::Rt0017, message.to_owned()));
        }
        Ok(())
    }

    fn callee(&self, command: &Command) -> Result<Option<ResolvedTarget>, AttemptError> {
        let (service, handler, key, idempotent, scope) = match command {
            Command::Call(call) => {
                (&call.service, &call.handler, &call.key, call.idempotency_key.is_some(), &call.scope)
            }
            Command::OneWayCall(call) => {
                (&call.service, &call.handler, &call.key, call.idempotency_key.is_some(), &call.scope)
            }
            Command::AttachInvocation { target, .. } | Command::GetInvocationOutput { target, .. } => {
                self.check_scope(match target {
                    AttachTarget::Idempotent { scope, .. } | AttachTarget::Workflow { scope, .. } => scope,
                    AttachTarget::Invocation(_) => &None,
                })?;
                return Ok(None);
            }
            _ => return Ok(None),
        };
        if service == STREAMS_SERVICE {
            // The leader validates a call to a stream, because the calling handler must get a result even if the call
            // is invalid.
            return Ok(Some(ResolvedTarget::of_stream(key, handler)));
        }
        self.check_scope(scope)?;
        let schema = self.schema.borrow();
        let resolved = schema
            .resolve_call(self.deployment, service, handler)
            .map_err(|error| AttemptError::coded(ErrorCode::Rt0018, error.to_string()))?;
        let key = if resolved.service_kind.is_keyed() {
            Some(key.clone())
        } else if key.is_empty() {
            None
        } else {
            return Err(AttemptError::coded(
                ErrorCode::Rt0017,
                format!("cannot call {service} with key '{key}': it is a plain service"),
            ));
        };
        let is_on_standby = schema.is_unreleased(self.deployment, service);
        let standby = is_on_standby.then(|| Box::new(self.deployment));
        Ok(Some(ResolvedTarget { target: resolved.target(key), retention: resolved.retention(idempotent), standby }))
    }

    fn check_scope(&self, scope: &Option<String>) -> Result<(), AttemptError> {
        match scope {
            Some(scope) if !self.limits.scopes => Err(AttemptError::coded(
                ErrorCode::Rt0024,
                format!("cannot use scope '{scope}': scopes are not enabled on this server"),
            )),
            _ => Ok(()),
        }
    }

    fn on_proposal(&mut self, frame: Frame) -> Result<ProposalResult, AttemptError> {
        use proto::propose_run_completion::Result;
        let proposal: proto::ProposeRunCompletion = decode(&frame)?;
        let id = proposal.result_completion_id;
        let outcome = match proposal.result {
            Some(Result::Value(value)) => Outcome::Value(value),
            Some(Result::Failure(failure)) => Outcome::Failure(failure.into()),
            None => {
                return Err(AttemptError::protocol(format!("ProposeRunCompletion for {id} lacks its result")));
            }
        };
        if !self.proposed.insert(id) {
            // Keep the first result, which may already be stored.
            return Ok(ProposalResult::Nothing);
        }
        self.open_runs = self.open_runs.saturating_sub(1);
        self.waits.on_step_finished();
        if frame.requested_ack && self.version.has_await_trees() {
            self.wants_ack.insert(id);
        }
        let entry = Notification::run(id, outcome).into_entry();
        Ok(ProposalResult::Effect(Effect::RunProposal { entry }))
    }

    fn on_suspension(&self, frame: Frame) -> Result<Effect, AttemptError> {
        // Decoding a packed list takes many times its size.
        if frame.payload.len() > 2 * awaiting::LENGTH_MAX {
            return Err(await_error("Suspension", &AwaitError::TooLong(frame.payload.len())));
        }
        let suspension: proto::Suspension = decode(&frame)?;
        let awaiting = if self.version.has_await_trees() {
            Await::decode_within(suspension.awaiting_on, self.limits.await_depth_max)
        } else {
            let completions = suspension.waiting_completions.into_iter();
            let signals = suspension.waiting_signals.into_iter();
            let named = suspension.waiting_named_signals.into_iter();
            Await::any_of(
                completions
                    .map(NotificationId::Completion)
                    .chain(signals.map(NotificationId::Signal))
                    .chain(named.map(NotificationId::NamedSignal)),
            )
        };
        Ok(Effect::Suspended { awaiting: awaiting.map_err(|error| await_error("Suspension", &error))?.into_bytes() })
    }

    fn on_ephemeral_read(&self, frame: Frame) -> Result<Effect, AttemptError> {
        if !self.version.has_ephemeral_reads() {
            return Err(self.too_new(MessageType::GetStateEphemeral));
        }
        self.check_permission(MessageType::GetStateEphemeral)?;
        let read: proto::GetStateEphemeral = decode(&frame)?;
        Ok(Effect::ReadState { completion: read.ephemeral_completion_id, name: read.key })
    }

    /// The error for a message that the protocol version of the attempt does not have.
    fn too_new(&self, ty: MessageType) -> AttemptError {
        let version = self.version;
        AttemptError::protocol(format!("unexpected message {ty} in service protocol {version}"))
    }

    /// Validates a message that reports what the handler awaits, and returns the effect for the leader. Returns `None`
    /// if the handler only runs steps and reads state, because the leader does not need the report then.
    fn on_awaiting(&mut self, frame: Frame) -> Result<Option<Effect>, AttemptError> {
        self.has_awaited = true;
        if !self.version.has_await_trees() {
            return Err(self.too_new(MessageType::AwaitingOn));
        }
        let awaiting: proto::AwaitingOn = decode(&frame)?;
        let tree = Await::decode_within(awaiting.awaiting_on, self.limits.await_depth_max)
            .map_err(|error| await_error("AwaitingOn", &error))?;
        let is_signal =
            |id: &NotificationId| !matches!(id, NotificationId::Completion(_)) && *id != NotificationId::CANCEL;
        self.waits.on_awaiting(&tree);
        let is_needed = self.has_waits || tree.leaves().any(is_signal);
        Ok(is_needed.then_some(Effect::Awaiting(tree)))
    }

    fn on_end(&self) -> Result<Effect, AttemptError> {
        if self.has_output { Ok(Effect::End) } else { Err(AttemptError::protocol("End without an Output")) }
    }

    fn on_error(&self, frame: Frame) -> AttemptError {
        let error: proto::Error = match decode(&frame) {
            Ok(error) => error,
            Err(error) => return error,
        };
        let behavior = error.behavior();
        let failure = Failure {
            stacktrace: Some(error.stacktrace).filter(|stacktrace| !stacktrace.is_empty()),
            ..Failure::from(proto::Failure { code: error.code, message: error.message, metadata: Vec::new() })
        };
        AttemptError::new(Details {
            code: Some(match failure.code {
                invocation_code::JOURNAL_MISMATCH => ErrorCode::Rt0016,
                _ => ErrorCode::Rt0007,
            }),
            failure,
            retry: match (behavior, error.next_retry_delay) {
                (proto::ErrorBehavior::Pause, _) => Retry::Pause,
                (proto::ErrorBehavior::Fail, _) => Retry::Fail,
                (proto::ErrorBehavior::Retry, Some(delay)) => Retry::After(std::time::Duration::from_millis(delay)),
                (proto::ErrorBehavior::Retry, None) => Retry::Policy,
            },
            related: RelatedCommand {
                index: error.related_command_index,
                name: error.related_command_name.filter(|name| !name.is_empty()),
                ty: error.related_command_type.and_then(|ty| u16::try_from(ty).ok()),
            },
            bumps_retry_count: true,
            is_unreached: false,
        })
    }
}

/// Converts a framing error.
pub(crate) fn frame_error(error: &FrameError) -> AttemptError {
    match error {
        FrameError::TooLong { .. } => AttemptError::coded(ErrorCode::Rt0003, error.to_string()),
        FrameError::Truncated { .. } => AttemptError::internal(error.to_string()),
    }
}

fn await_error(what: &str, error: &AwaitError) -> AttemptError {
    let message = format!("{what}: {error}");
    match error {
        AwaitError::TooDeep(_) => AttemptError::coded(ErrorCode::Rt0025, message).pausing(),
        AwaitError::Malformed(_) | AwaitError::TooLong(_) | AwaitError::Empty => AttemptError::protocol(message),
    }
}

fn decode<M: Message + Default>(frame: &Frame) -> Result<M, AttemptError> {
    let name = MessageType::from_code(frame.ty).map_or("message", MessageType::name);
    abide_service_protocol::decode_control(frame)
        .map_err(|reason| AttemptError::protocol(format!("cannot decode {name}: {reason}")))
}
