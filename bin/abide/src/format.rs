//! Times and lists of fields as text.

use abide_terminal::{since, until};
use jiff::Timestamp;

/// The milliseconds between two times. 0 if the second one is earlier, because clocks can differ.
pub(crate) fn millis_between(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.as_millisecond() - from.as_millisecond()).unwrap_or(0)
}

/// A time in the past, such as `4s`.
pub(crate) fn ago(at: Timestamp) -> String {
    since(millis_between(at, Timestamp::now()))
}

/// A time in the future, such as `in 4s`.
pub(crate) fn ahead(at: Timestamp) -> String {
    until(millis_between(Timestamp::now(), at))
}

/// One line for each field that has a value.
pub(crate) fn field_lines(fields: &[(&str, Option<String>)]) -> String {
    let line =
        |(name, value): &(&str, Option<String>)| Some(format!("{:<17}{}\n", format!("{name}:"), value.as_ref()?));
    fields.iter().filter_map(line).collect()
}

/// How many items a list shows; `None` means all. A program would not notice that its list is cut.
pub(crate) fn limit_of_list(given: Option<usize>, for_people: usize, json: bool) -> Option<usize> {
    given.or((!json).then_some(for_people))
}

/// The end of a query with this limit.
pub(crate) fn limit_clause(limit: Option<usize>) -> String {
    limit.map(|limit| format!(" limit {limit}")).unwrap_or_default()
}
