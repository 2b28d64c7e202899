//! Random effects of attempts. Start at [`attempt`].

use abide_service_protocol::{MessageType, proto as wire};
use abide_state_machine::Sharer;
use abide_state_machine::proto::{self as state, AttemptEffect, Status, attempt_effect, command::Kind};
use abide_types::{AwakeableId, Feature};

use super::proposer::Proposer;
use crate::harness::effect::{self, command};

/// Some steps of an invoked invocation, after which it may suspend or end.
pub fn attempt(leader: &Proposer) -> Option<Kind> {
    let (id, row) = leader.invocation(|row| row.status() == Status::Invoked)?;
    let mut effects = Vec::new();
    if row.pinned.is_none() {
        effects.extend(leader.one_in(5).then(|| AttemptEffect {
            kind: Some(attempt_effect::Kind::ExpireState(leader.now - 300)),
            ..Default::default()
        }));
        effects.push(pin(leader));
    }
    let service = &row.target.as_ref()?.service;
    // Unique, also if a record has two commands of one attempt.
    let mut completion = 2 * leader.random.get() as u32;
    for _ in 0..leader.one_of([0, 1, 2, 4]) {
        completion += 2;
        match (service.as_str(), leader.below(6)) {
            ("Obj", 0..=2) | ("Wf", 0) => effects.push(state_step(leader, completion)),
            ("Wf", 1..=3) => effects.push(promise_step(leader, completion)),
            (_, 4) => effects.extend([effect::run("", completion), effect::ran(completion, &value(leader))]),
            _ => effects.extend(step(leader, completion)),
        }
    }
    if leader.since(7) && leader.one_in(4) {
        effects.push(AttemptEffect {
            kind: Some(attempt_effect::Kind::AwaitsAwakeable(leader.pick(17..19)?)),
            ..Default::default()
        });
    }
    let failure = wire::OutputCommand {
        result: Some(wire::output_command::Result::Failure(wire::Failure {
            code: 400,
            message: value(leader),
            ..Default::default()
        })),
        ..Default::default()
    };
    match leader.below(10) {
        0 => effects.push(effect::suspend(&[completion])),
        1 => effects.push(effect::suspend_all(&[completion, completion.saturating_sub(2)])),
        2..=4 => effects.extend([effect::output(&value(leader)), effect::end()]),
        5 => effects.extend([command(MessageType::Output, &failure), effect::end()]),
        _ => {}
    }
    if Feature::SharedValues.is_in(leader.version) {
        let store = &leader.stores[usize::from(leader.partition.0)];
        let mut sharer = Sharer::new(store, leader.applied, service != "Svc", [].iter());
        effects.iter_mut().for_each(|effect| _ = sharer.share(effect).unwrap());
    }
    Some(Kind::AttemptEffects(state::AttemptEffects {
        id: id.into(),
        incarnation: row.incarnation - u64::from(leader.one_in(40)),
        start: row.starts.saturating_sub(leader.one_in(20).into()),
        effects,
        span: leader.below(2),
        replayed: row.journal_length * u32::from(leader.since(7)),
        state_limits: leader.one_in(2).then(|| state::StateLimits { expires: true, size_max: leader.one_of([0, 10]) }),
        ..Default::default()
    }))
}

fn pin(leader: &Proposer) -> AttemptEffect {
    let pinned = leader.deployment();
    if !leader.since(11) {
        return effect::pin(pinned.protocol);
    }
    AttemptEffect { kind: Some(attempt_effect::Kind::Pinned(pinned)), ..Default::default() }
}

fn state_step(leader: &Proposer, completion: u32) -> AttemptEffect {
    let plain = wire::AnyCommand { result_completion_id: completion, ..Default::default() };
    match leader.below(8) {
        0 => effect::clear(leader.name()),
        1 => effect::get(leader.name(), completion),
        2 => command(MessageType::GetLazyStateKeys, &plain),
        3 => command(MessageType::ClearAllState, &wire::Void {}),
        4 => effect::got(leader.name(), &value(leader)),
        _ => effect::set(leader.name(), &value(leader)),
    }
}

/// Some values are large, and have pieces in common.
fn value(leader: &Proposer) -> String {
    let numbers = leader.one_of([1, 1, 5, 1500, 3000]);
    (0..numbers).map(|number: u32| number.to_string()).collect()
}

fn promise_step(leader: &Proposer, completion: u32) -> AttemptEffect {
    let name = leader.one_of(["p", "q"]);
    let peek =
        wire::PeekPromiseCommand { key: name.to_owned(), result_completion_id: completion, ..Default::default() };
    leader.one_of([
        effect::get_promise(name, completion),
        effect::complete_promise(name, &value(leader), completion),
        command(MessageType::PeekPromise, &peek),
    ])
}

fn step(leader: &Proposer, completion: u32) -> Option<AttemptEffect> {
    use wire::send_signal_command::{Result, SignalId};
    let other = leader.any_id()?;
    Some(match leader.below(8) {
        0 => effect::sleep(leader.later(), completion),
        1 | 2 => call(leader, completion),
        3 => {
            let to = leader.target();
            let at = leader.one_of([0, leader.later()]);
            effect::send(&to.service, to.key.as_deref(), &to.handler, at, completion)
        }
        4 => attach(leader, other.to_string(), completion),
        5 => {
            let awakeable = AwakeableId { invocation: other, signal: 17, run: abide_types::RunTag::NONE };
            let message = wire::CompleteAwakeableCommand {
                awakeable_id: awakeable.to_string(),
                result: Some(wire::complete_awakeable_command::Result::Value(wire::Value::default())),
                ..Default::default()
            };
            command(MessageType::CompleteAwakeable, &message)
        }
        _ => {
            let cancel = SignalId::Idx(1);
            let named = SignalId::Name("go".to_owned());
            let message = wire::SendSignalCommand {
                target_invocation_id: other.to_string(),
                signal_id: Some(if leader.one_in(4) { named } else { cancel }),
                result: Some(Result::Void(wire::Void {})),
                ..Default::default()
            };
            command(MessageType::SendSignal, &message)
        }
    })
}

fn call(leader: &Proposer, completion: u32) -> AttemptEffect {
    let to = leader.target();
    let callee = state::Callee {
        target: Some((&to).into()),
        completion_retention_ms: leader.retention(),
        journal_retention_ms: leader.retention(),
        failure_retention_ms: leader.failure_retention(),
        standby: (leader.since(11) && leader.one_in(3))
            .then(|| state::Standby { deployment: leader.deployment().deployment }.into()),
        ..Default::default()
    };
    let claim = wire::Header { key: "x-abide-version".to_owned(), value: "9".to_owned() };
    let message = wire::CallCommand {
        headers: Vec::from_iter(leader.claims_code_version().then_some(claim)),
        service_name: to.service,
        handler_name: to.handler,
        key: to.key.unwrap_or_default(),
        idempotency_key: leader.idempotency_key(),
        scope: leader.scope(),
        invocation_id_notification_idx: completion + 1,
        result_completion_id: completion,
        ..Default::default()
    };
    AttemptEffect { callee: Some(callee), ..command(MessageType::Call, &message) }
}

fn attach(leader: &Proposer, id: String, completion: u32) -> AttemptEffect {
    use wire::attach_invocation_command::Target;
    let target = match (leader.idempotency_key(), leader.one_in(3)) {
        (Some(idempotency_key), _) => Target::IdempotentRequestTarget(wire::IdempotentRequestTarget {
            service_name: "Svc".to_owned(),
            handler_name: "go".to_owned(),
            idempotency_key,
            ..Default::default()
        }),
        (None, true) => Target::WorkflowTarget(wire::WorkflowTarget {
            workflow_name: "Wf".to_owned(),
            workflow_key: leader.name().to_owned(),
            scope: leader.scope(),
        }),
        (None, false) => Target::InvocationId(id),
    };
    let message =
        wire::AttachInvocationCommand { target: Some(target), result_completion_id: completion, ..Default::default() };
    // Both have the same fields.
    let types = [MessageType::AttachInvocation, MessageType::GetInvocationOutput];
    command(leader.one_of(types), &message)
}
