//! Removes the commands and fields that a version below the floor ignores, before today's code applies the rest.
//!
//! An old log can contain them, because partitions change their versions one after the other, and send messages to each
//! other meanwhile. Start at [`OldVersion::restrict`].

use abide_service_protocol::NotificationId;
use abide_types::Feature;

use crate::action::{OperateOutcome, Reply};
use crate::proto::{self, Operation, attempt_effect, command::Kind, message};
use crate::term::Term;

/// A version of the state machine below [`Feature::FLOOR`]. Only the replay of an old log has one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OldVersion(u32);

impl OldVersion {
    pub(crate) fn of(term: Term) -> Option<Self> {
        (term.version < Feature::FLOOR).then_some(Self(term.version))
    }

    /// Blanks the fields of a command that this version does not know. Returns the reply if it ignores the whole
    /// command.
    pub(crate) fn restrict(self, command: &mut Kind) -> Option<Reply> {
        match command {
            Kind::ChangeSchedule(_) if self.lacks(Feature::Schedules) => return Some(Reply::None),
            Kind::ExpireState(_) if self.lacks(Feature::StateLimits) => return Some(Reply::None),
            Kind::Defer(_) if self.lacks(Feature::Backlog) => return Some(Reply::None),
            Kind::Move(_) if self.lacks(Feature::Moves) => {
                return Some(Reply::OperateOutcome(OperateOutcome::WrongState));
            }
            Kind::MutateEntry(_) if self.lacks(Feature::EntryChanges) => {
                return Some(Reply::OperateOutcome(OperateOutcome::NotFound));
            }
            Kind::Operate(operate) if operate.operation() == Operation::Dismiss && self.lacks(Feature::Dismissals) => {
                return Some(Reply::OperateOutcome(OperateOutcome::WrongState));
            }
            Kind::Cleanup(cleanup) if self.lacks(Feature::Names) => cleanup.completes_names = false,
            Kind::RecordEvent(record) if self.lacks(Feature::StoredRetries) => record.retry = None,
            Kind::Invoke(invoke) => self.restrict_invoke(invoke),
            Kind::Signal(signal) => self.restrict_signal(signal),
            Kind::Operate(operate) => self.restrict_operation(operate),
            Kind::AttemptEffects(effects) => self.restrict_effects(effects),
            Kind::RestartAsNew(restart) => self.restrict_restart(restart),
            Kind::StepSchedule(step) => self.restrict_step(step),
            Kind::Delivery(delivery) => self.restrict_message(delivery.message.as_mut()?.kind.as_mut()?),
            _ => {}
        }
        None
    }

    /// Blanks the fields of a new message that this version does not send.
    pub(crate) fn restrict_sent(self, message: &mut message::Kind) {
        self.restrict_message(message);
        if let message::Kind::Operate(operate) = message
            && self.lacks(Feature::Compensations)
        {
            operate.is_bulk = false;
        }
    }

    fn restrict_message(self, message: &mut message::Kind) {
        match message {
            message::Kind::Invoke(invoke) => self.restrict_invoke(invoke),
            message::Kind::Signal(signal) => self.restrict_signal(signal),
            message::Kind::Operate(operate) => self.restrict_operation(operate),
            message::Kind::Response(response) if self.lacks(Feature::Compensations) => response.is_interrupted = false,
            _ => {}
        }
    }

    fn restrict_invoke(self, invoke: &mut proto::Invoke) {
        if self.lacks(Feature::Rules) {
            invoke.client.clear();
        }
        if self.lacks(Feature::Compensations) {
            invoke.is_compensation = false;
        }
        if self.lacks(Feature::InheritedTenants) {
            invoke.tenant.clear();
        }
        if self.lacks(Feature::StandbyCalls) {
            invoke.standby = None;
        }
    }

    fn restrict_signal(self, signal: &mut proto::Signal) {
        let is_cancellation = match signal.signal {
            Some(proto::signal::Signal::Index(index)) => NotificationId::Signal(index) == NotificationId::CANCEL,
            _ => false,
        };
        if is_cancellation && self.lacks(Feature::Terms) {
            signal.request_id.clear();
        }
        if self.lacks(Feature::SingleCancellation) {
            signal.is_inherited = false;
            signal.bulk_sender.clear();
        }
    }

    fn restrict_operation(self, operate: &mut proto::Operate) {
        if operate.operation() == Operation::EndCancelled && self.lacks(Feature::Terms) {
            operate.set_operation(Operation::Cancel);
            operate.request_id.clear();
        }
        if self.lacks(Feature::SingleCancellation) {
            operate.caller.clear();
        }
        if self.lacks(Feature::KillsAsFailures) {
            operate.as_failure = false;
        }
        if let Some(pinned) = &mut operate.deployment {
            self.restrict_pin(pinned);
        }
    }

    fn restrict_effects(self, effects: &mut proto::AttemptEffects) {
        use attempt_effect::Kind;
        if self.lacks(Feature::StateLimits) {
            effects.state_limits = None;
        }
        for effect in &mut effects.effects {
            match &mut effect.kind {
                Some(Kind::ExpireState(_)) if self.lacks(Feature::WrongClocks) => effect.kind = None,
                Some(Kind::AwaitsAwakeable(_)) if self.lacks(Feature::StoredAwaits) => effect.kind = None,
                Some(Kind::Pinned(pinned)) => self.restrict_pin(pinned),
                _ => {}
            }
            if let Some(sharing) = &mut effect.sharing
                && self.lacks(Feature::SharedValues)
            {
                sharing.value = None;
            }
        }
    }

    fn restrict_restart(self, restart: &mut proto::RestartAsNew) {
        if self.lacks(Feature::Repairs) {
            restart.continuation = None;
        }
        if let Some(pinned) = &mut restart.deployment {
            self.restrict_pin(pinned);
        }
    }

    fn restrict_pin(self, pinned: &mut proto::Pinned) {
        if self.lacks(Feature::CodeVersions) {
            pinned.code_version = 0;
        }
    }

    fn restrict_step(self, step: &mut proto::StepSchedule) {
        if self.lacks(Feature::WrongClocks) {
            step.rewinds = false;
        }
        if self.lacks(Feature::ScheduledTime) {
            let backfilled = step.backfill.as_mut().and_then(|backfill| backfill.run.as_mut());
            for run in step.run.iter_mut().chain(backfilled) {
                run.time.clear();
            }
        }
    }

    fn lacks(self, feature: Feature) -> bool {
        !feature.is_in(self.0)
    }
}
