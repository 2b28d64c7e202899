//! The fields of an invocation's row that scans use most, read without an allocation. Start at [`Brief::read`].

use abide_types::Timestamp;

use crate::fields::{Fields, InvalidRow, Span, Value};
use crate::invocations::retention::end_of_retention;
use crate::proto::{HandlerKind, ServiceKind, Status};

/// A part of an [`Invocation`](crate::proto::Invocation), whose texts stay in the encoded `Row`. Fields and methods
/// have the names of that message's fields.
#[derive(Debug, Clone, Default)]
#[allow(missing_docs, reason = "documented in the .proto file")]
pub struct Brief<Row> {
    row: Row,
    service: Span,
    key: Option<Span>,
    handler: Span,
    idempotency_key: Option<Span>,
    invoked_by: Span,
    scope: Option<Span>,
    limit_key: Option<Span>,
    deployment: Option<Span>,
    retained_from: u64,
    pub service_kind: ServiceKind,
    pub handler_kind: HandlerKind,
    pub status: Status,
    /// `None` unless the invocation has completed.
    pub ending: Option<Ending>,
    pub has_shared_outcome: bool,
    pub incarnation: u64,
    pub created_at: u64,
    pub modified_at: u64,
    pub execute_at: u64,
    pub inboxed_at: u64,
    pub scheduled_at: u64,
    pub running_at: u64,
    pub completed_at: u64,
    pub completion_retention_ms: u64,
    pub journal_retention_ms: u64,
    pub journal_length: u32,
    pub command_count: u32,
}

/// The kind of an outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// A value.
    Success,
    /// A failure, which includes a cancellation and a kill.
    Failure,
}

impl<Row: AsRef<[u8]> + Default> Brief<Row> {
    /// Reads the row of an invocation.
    ///
    /// # Errors
    /// The row is damaged.
    pub fn read(row: Row) -> Result<Self, InvalidRow> {
        let mut brief = Self::default();
        brief.read_invocation(row.as_ref())?;
        // An attempt can store its outcome before it ends.
        brief.ending = brief.ending.filter(|_| brief.status == Status::Completed);
        brief.row = row;
        Ok(brief)
    }

    fn read_invocation(&mut self, row: &[u8]) -> Result<(), InvalidRow> {
        let mut fields = Fields::new(row, Span::all_of(row)?);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(target)) => self.read_target(Fields::new(row, target))?,
                (2, Value::Number(status)) => self.status = enum_of(status),
                (3, Value::Number(number)) => self.incarnation = number,
                (4, Value::Number(at)) => self.created_at = at,
                (5, Value::Number(at)) => self.modified_at = at,
                (6, Value::Number(at)) => self.execute_at = at,
                (7, Value::Bytes(key)) => self.idempotency_key = Some(key),
                (8, Value::Bytes(id)) => self.invoked_by = id,
                (10, Value::Bytes(pinned)) => self.read_pinned(Fields::new(row, pinned))?,
                (11, Value::Number(length)) => self.journal_length = length as u32,
                (12, Value::Number(count)) => self.command_count = count as u32,
                (14, Value::Number(ms)) => self.completion_retention_ms = ms,
                (15, Value::Number(ms)) => self.journal_retention_ms = ms,
                (16, Value::Bytes(outcome)) => self.read_outcome(Fields::new(row, outcome))?,
                (19, Value::Number(at)) => self.completed_at = at,
                (23, Value::Bytes(scope)) => self.read_scope(Fields::new(row, scope))?,
                (28, Value::Number(at)) => self.inboxed_at = at,
                (29, Value::Number(at)) => self.scheduled_at = at,
                (30, Value::Number(at)) => self.running_at = at,
                (41, Value::Number(at)) => self.retained_from = at,
                (53, Value::Bytes(_)) => self.has_shared_outcome = true,
                _ => {}
            }
        }
        Ok(())
    }

    fn read_target(&mut self, mut fields: Fields<'_>) -> Result<(), InvalidRow> {
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(service)) => self.service = service,
                (2, Value::Bytes(key)) => self.key = Some(key),
                (3, Value::Bytes(handler)) => self.handler = handler,
                (4, Value::Number(kind)) => self.service_kind = enum_of(kind),
                (5, Value::Number(kind)) => self.handler_kind = enum_of(kind),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_pinned(&mut self, mut fields: Fields<'_>) -> Result<(), InvalidRow> {
        self.deployment = Some(match fields.next()? {
            Some((1, Value::Bytes(deployment))) => deployment,
            _ => Span::default(),
        });
        Ok(())
    }

    fn read_outcome(&mut self, mut fields: Fields<'_>) -> Result<(), InvalidRow> {
        self.ending = match fields.next()? {
            Some((1, _)) => Some(Ending::Success),
            Some((2, _)) => Some(Ending::Failure),
            _ => None,
        };
        Ok(())
    }

    fn read_scope(&mut self, mut fields: Fields<'_>) -> Result<(), InvalidRow> {
        self.scope = Some(Span::default());
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Bytes(scope)) => self.scope = Some(scope),
                (2, Value::Bytes(key)) => self.limit_key = Some(key),
                _ => {}
            }
        }
        Ok(())
    }
}

#[allow(missing_docs, reason = "documented in the .proto file")]
impl<Row: AsRef<[u8]>> Brief<Row> {
    /// The whole encoded row.
    pub fn row(&self) -> &Row {
        &self.row
    }

    pub fn service(&self) -> &str {
        self.text(self.service)
    }

    pub fn key(&self) -> Option<&str> {
        self.key.map(|key| self.text(key))
    }

    pub fn handler(&self) -> &str {
        self.text(self.handler)
    }

    pub fn idempotency_key(&self) -> Option<&str> {
        self.idempotency_key.map(|key| self.text(key))
    }

    pub fn invoked_by(&self) -> &[u8] {
        self.bytes(self.invoked_by)
    }

    pub fn scope(&self) -> Option<&str> {
        self.scope.map(|scope| self.text(scope))
    }

    pub fn limit_key(&self) -> Option<&str> {
        self.limit_key.map(|key| self.text(key))
    }

    /// The deployment to which the invocation is pinned.
    pub fn deployment(&self) -> Option<&[u8]> {
        self.deployment.map(|deployment| self.bytes(deployment))
    }

    /// See [`crate::is_forgotten`].
    pub fn is_forgotten(&self, at: Timestamp) -> bool {
        self.status == Status::Completed
            && end_of_retention(self.completed_at, self.retained_from, self.completion_retention_ms) <= at
    }

    fn bytes(&self, span: Span) -> &[u8] {
        &self.row.as_ref()[span.range()]
    }

    /// The field was written from a `String`, and the row has passed its checksum.
    fn text(&self, span: Span) -> &str {
        str::from_utf8(self.bytes(span)).unwrap_or_default()
    }
}

/// The status in the row of an invocation. Reads less than [`Brief::read`], because fields are encoded in the order of
/// their tags.
///
/// # Errors
/// The row is damaged.
pub fn status_in(row: &[u8]) -> Result<Status, InvalidRow> {
    let mut fields = Fields::new(row, Span::all_of(row)?);
    loop {
        match fields.next()? {
            Some((1, _)) => {}
            Some((2, Value::Number(status))) => return Ok(enum_of(status)),
            _ => return Ok(Status::default()),
        }
    }
}

/// As in a decoded message, an unknown number stands for the default.
fn enum_of<Enum: TryFrom<i32> + Default>(number: u64) -> Enum {
    Enum::try_from(number as i32).unwrap_or_default()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::STATUSES;
    use crate::proto::{ConcurrencyScope, Invocation, Outcome, Pinned, Target};

    fn invocation() -> Invocation {
        Invocation {
            target: Some(Target {
                service: "Shop".into(),
                key: Some("k/ö".into()),
                handler: "buy".into(),
                service_kind: ServiceKind::Workflow.into(),
                handler_kind: HandlerKind::Run.into(),
            }),
            status: Status::Completed.into(),
            pinned: Some(Pinned { deployment: "deployment".into(), protocol: 7, code_version: 2 }),
            concurrency_scope: Some(Box::new(ConcurrencyScope { scope: "s".into(), limit_key: Some("l".into()) })),
            outcome: Some(Outcome::failed(500, "no")),
            shared_outcome: Some(Box::default()),
            idempotency_key: Some("once".into()),
            invoked_by: "caller".into(),
            incarnation: 1,
            created_at: 2,
            modified_at: 3,
            execute_at: 4,
            inboxed_at: 5,
            scheduled_at: 6,
            running_at: 7,
            completed_at: 8,
            retained_from: 9,
            completion_retention_ms: 10,
            journal_retention_ms: 11,
            journal_length: 12,
            command_count: 13,
            run: 14,
            client: "web".into(),
            ..Invocation::default()
        }
    }

    #[test]
    fn each_field_has_the_value_of_the_decoded_row() {
        let brief = Brief::read(invocation().encode_to_vec()).unwrap();
        assert_eq!((brief.service(), brief.key(), brief.handler()), ("Shop", Some("k/ö"), "buy"));
        assert_eq!((brief.service_kind, brief.handler_kind), (ServiceKind::Workflow, HandlerKind::Run));
        assert_eq!((brief.scope(), brief.limit_key(), brief.idempotency_key()), (Some("s"), Some("l"), Some("once")));
        assert_eq!((brief.deployment(), brief.invoked_by()), (Some(&b"deployment"[..]), &b"caller"[..]));
        assert_eq!((brief.status, brief.ending), (Status::Completed, Some(Ending::Failure)));
        assert!(brief.has_shared_outcome);
        let numbers = [
            brief.incarnation,
            brief.created_at,
            brief.modified_at,
            brief.execute_at,
            brief.inboxed_at,
            brief.scheduled_at,
            brief.running_at,
            brief.completed_at,
            brief.retained_from,
            brief.completion_retention_ms,
            brief.journal_retention_ms,
            brief.journal_length.into(),
            brief.command_count.into(),
        ];
        assert_eq!(Vec::from(numbers), Vec::from_iter(1..=13));
        assert!(!brief.is_forgotten(Timestamp(18)));
        assert!(brief.is_forgotten(Timestamp(19)));
    }

    #[test]
    fn an_empty_field_differs_from_an_absent_one() {
        let empty = Invocation {
            target: Some(Target { key: Some(String::new()), ..Target::default() }),
            pinned: Some(Pinned::default()),
            concurrency_scope: Some(Box::default()),
            ..Invocation::default()
        };
        let brief = Brief::read(empty.encode_to_vec()).unwrap();
        assert_eq!((brief.key(), brief.scope(), brief.deployment()), (Some(""), Some(""), Some(&[][..])));
        let brief = Brief::read(Vec::new()).unwrap();
        assert_eq!((brief.key(), brief.scope(), brief.deployment(), brief.ending), (None, None, None, None));
    }

    #[test]
    fn the_status_can_be_read_alone() {
        for status in STATUSES {
            let row = Invocation { status: status.into(), ..invocation() };
            assert_eq!(status_in(&row.encode_to_vec()), Ok(status));
        }
    }

    #[test]
    fn a_row_that_ends_inside_a_field_is_invalid() {
        let row = invocation().encode_to_vec();
        for length in 0..row.len() {
            let cut = &row[..length];
            assert_eq!(Brief::read(cut).is_ok(), Invocation::decode(cut).is_ok(), "{length}");
        }
    }
}
