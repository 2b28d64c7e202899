//! The results of invocations and promises, which can refer to a [shared value](crate::values::references).
//!
//! A large result is stored once. Each waiter gets a reference, and only the leader reads the bytes, when they leave
//! the node. Start at [`StoredOutcome`].

use prost::Message as _;

use crate::proto::{Failure, Invocation, Outcome, Promise, Response, SharedValue, outcome};
use crate::store::{Lookup, StoreError};
use crate::values::pieces::read_value;

/// How many bytes of a large failure's message stay in the row, rounded down to a whole character. Incidents and
/// schedules show less than this.
pub const MESSAGE_BYTES_KEPT: usize = 2048;

/// A result in the form in which a row stores it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StoredOutcome {
    /// The whole result if `shared` is `None`. Otherwise an empty success, or the failure with a shortened message.
    pub inline: Outcome,
    /// The reference to the value of a large success, or to an encoded large failure.
    pub shared: Option<Box<SharedValue>>,
}

impl From<Outcome> for StoredOutcome {
    fn from(inline: Outcome) -> Self {
        Self { inline, shared: None }
    }
}

impl StoredOutcome {
    /// Whether the result is a failure.
    pub fn is_failure(&self) -> bool {
        matches!(self.inline.outcome, Some(outcome::Outcome::Failure(_)))
    }

    /// The size of the shared value, which [`Self::read`] has to read. 0 if there is none.
    pub fn shared_size(&self) -> usize {
        self.shared.as_ref().map_or(0, |shared| shared.size as usize)
    }

    /// Returns the whole result, and reads its shared value if it has one.
    ///
    /// # Errors
    /// A piece of the value cannot be read.
    pub fn read(self, rows: &(impl Lookup + ?Sized)) -> Result<Outcome, StoreError> {
        let Some(value) = self.shared else {
            return Ok(self.inline);
        };
        let bytes = read_value(rows, &value)?;
        let whole = match self.inline.outcome {
            Some(outcome::Outcome::Failure(Failure { stacktrace, .. })) => {
                let failure =
                    Failure::decode(bytes).map_err(|_| StoreError::contradiction("decode a failure", &value.root))?;
                outcome::Outcome::Failure(Failure { stacktrace, ..failure })
            }
            _ => outcome::Outcome::Success(bytes),
        };
        Ok(Outcome { outcome: Some(whole) })
    }
}

/// A protobuf message that contains a result. The result is spread over two fields, because released versions have
/// added them one after the other.
pub trait HasOutcome {
    /// The fields `outcome` and `shared_outcome`.
    fn outcome_fields(&mut self) -> (&mut Option<Outcome>, &mut Option<Box<SharedValue>>);

    /// Takes the result out of the message. The caller is responsible for its reference.
    fn take_outcome(&mut self) -> Option<StoredOutcome> {
        let (inline, shared) = self.outcome_fields();
        Some(StoredOutcome { inline: inline.take()?, shared: shared.take() })
    }

    /// Replaces the result. The caller must update the counts of references.
    fn put_outcome(&mut self, outcome: StoredOutcome) {
        let (inline, shared) = self.outcome_fields();
        *inline = Some(outcome.inline);
        *shared = outcome.shared;
    }

    /// Replaces a reference by the whole result.
    ///
    /// # Errors
    /// A piece of the value cannot be read.
    fn read_outcome(&mut self, rows: &(impl Lookup + ?Sized)) -> Result<(), StoreError> {
        if let Some(outcome) = self.take_outcome() {
            self.put_outcome(outcome.read(rows)?.into());
        }
        Ok(())
    }
}

impl HasOutcome for Invocation {
    fn outcome_fields(&mut self) -> (&mut Option<Outcome>, &mut Option<Box<SharedValue>>) {
        (&mut self.outcome, &mut self.shared_outcome)
    }
}

impl HasOutcome for Promise {
    fn outcome_fields(&mut self) -> (&mut Option<Outcome>, &mut Option<Box<SharedValue>>) {
        (&mut self.outcome, &mut self.shared_outcome)
    }
}

impl HasOutcome for Response {
    fn outcome_fields(&mut self) -> (&mut Option<Outcome>, &mut Option<Box<SharedValue>>) {
        (&mut self.outcome, &mut self.shared_outcome)
    }
}
