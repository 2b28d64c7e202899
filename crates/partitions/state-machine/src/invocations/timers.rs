//! Stores the timers of invocations, and applies those that the leader fires. Start at [`Transaction::fire_timer`].

use bytes::Bytes;
use prost::Message as _;

use crate::action::Action;
use crate::apply::Transaction;
use crate::keys::{self, TimerKey, TimerKind};
use crate::proto::{self, Invocation, Status};
use crate::store::{StoreError, decode_row};

impl Transaction<'_> {
    pub(crate) fn arm_timer(&mut self, timer: TimerKey, invocation: &Invocation) {
        let key = keys::timer(&timer);
        let row = proto::Timer { incarnation: invocation.incarnation };
        self.store.put(key.clone(), row.encode_to_vec().into());
        self.actions.push(Action::ArmTimer { key, due: timer.due });
    }

    pub(crate) fn disarm_timer(&mut self, timer: &TimerKey) {
        let key = keys::timer(timer);
        self.store.delete(key.clone());
        self.actions.push(Action::DisarmTimer { key, due: timer.due });
    }

    pub(crate) fn fire_timer(&mut self, key: &Bytes) -> Result<(), StoreError> {
        let (Some(timer), Some(row)) = (keys::parse_timer(key), self.store.get(key)?) else {
            return Ok(());
        };
        if timer.kind == TimerKind::Schedule {
            // Only `StepSchedule` moves a schedule forward.
            return Ok(());
        }
        self.store.delete(key.clone());
        let row: proto::Timer = decode_row("decode timer", &timer.invocation, row)?;
        let Some(mut invocation) = self.load(&timer.invocation)? else {
            return Ok(());
        };
        // The timer belongs to an earlier invocation with the same id.
        if invocation.incarnation != row.incarnation {
            return Ok(());
        }
        match timer.kind {
            TimerKind::Sleep => self.complete_sleep(&timer.invocation, invocation, timer.completion_id),
            TimerKind::Start if invocation.status() == Status::Scheduled => {
                self.start_or_queue(&timer.invocation, &mut invocation)?;
                self.save(&timer.invocation, &mut invocation)?;
                Ok(())
            }
            TimerKind::Kill => {
                self.continue_kill(&timer.invocation, &mut invocation, timer.due)?;
                self.save_unmodified(&timer.invocation, &invocation)?;
                Ok(())
            }
            TimerKind::Start | TimerKind::Schedule => Ok(()),
            TimerKind::Expire => self.expire_workflow(timer, invocation),
        }
    }
}
