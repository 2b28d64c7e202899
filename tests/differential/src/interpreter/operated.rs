//! The steps that differ in programs that need an operator: see [`crate::ledger::Ledger::operated`].

use std::time::Duration;

use restate_sdk::context::{DurableFuture, RequestTarget};
use restate_sdk::prelude::*;
use serde_json::{Value, json};

use super::ops::{Durable, Ops};
use super::{HOUR, Interpreter};
use crate::program::Finale;

impl<'a, O: Ops<'a>> Interpreter<'a, O> {
    /// With an operator, longer than a timeout that has lost its race.
    pub(super) fn duration(&self, ms: u64) -> Duration {
        if self.ledger.is_operated() { 2 * HOUR } else { Duration::from_millis(ms) }
    }

    pub(super) fn sleep(&self, ms: u64, label: &str) -> Durable<'a> {
        self.watched(self.ops.sleep(self.duration(ms)), label)
    }

    /// Notes when the handler receives the value of a future.
    pub(super) fn watched(&self, future: Durable<'a>, label: &str) -> Durable<'a> {
        if !self.ledger.is_operated() {
            return future;
        }
        let ledger = self.ledger;
        let id = self.ops.id();
        let label = label.to_owned();
        Box::pin(future.map_ok(move |value| {
            ledger.history(id, |history| history.passed.insert(label));
            value
        }))
    }

    /// Whether a step that fails some `times` does so now.
    pub(super) fn is_broken(&self, label: &str, times: u8) -> bool {
        if self.ledger.is_operated() {
            !self.ledger.history(self.ops.id(), |history| history.is_repaired)
        } else {
            self.ledger.attempt(&self.run, label) <= u32::from(times)
        }
    }

    /// Reacts to the cancellation of this handler: sleeps, and adds 1 to the counter with the id of the invocation.
    /// Another cancellation would interrupt that.
    pub(super) async fn compensate(&self, error: HandlerError, finale: &Finale) -> HandlerResult<Json<Value>> {
        let cause: &(dyn std::error::Error + Send + Sync) = error.as_ref();
        if !self.ledger.is_operated() || !cause.to_string().ends_with("cancelled") {
            return Err(error);
        }
        // Its caller cancels it as well, which is a second intent.
        if !matches!(finale, Finale::TellAndWait(..)) {
            self.ledger.history(self.ops.id(), |history| history.compensates = true);
            self.sleep(0, "compensation").await?;
            let counter = RequestTarget::object("DiffCounter", self.ops.id(), "add");
            drop(self.ops.send(counter, json!(1), None));
        }
        // A caller could not tell this error from its own cancellation.
        Ok(Json(Value::Null))
    }
}
