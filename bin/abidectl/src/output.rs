//! Output: text, nodes and errors. The formats that `abide` shares are in `abide_terminal`.

use std::process::ExitCode;

pub(crate) use abide_terminal::{count, duration, json_lines, or_dash, since, size, table, time, use_style};

use crate::failure::Failure;

/// Writes to stdout. A closed pipe, as with `head`, is not an error.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    piece(text).map(drop)
}

/// Writes a part of the output. Returns false if the pipe is closed.
pub(crate) fn piece(text: &str) -> Result<bool, Failure> {
    abide_terminal::piece(text).map_err(Failure::Output)
}

/// Replaces the content of the terminal.
pub(crate) fn redraw(text: &str) -> Result<(), Failure> {
    abide_terminal::redraw(text).map(drop).map_err(Failure::Output)
}

/// Prints an error and its hint to stderr. Returns the exit code of the program.
pub(crate) fn report(failure: &Failure) -> ExitCode {
    let exit_code = ExitCode::from(failure.exit_code());
    if let Failure::Problems { text } = failure {
        return match print(text) {
            Ok(()) => exit_code,
            Err(failure) => report(&failure),
        };
    }
    abide_terminal::report(failure, failure.hint().as_deref());
    exit_code
}

/// `N2`, which commands also accept as an argument.
pub(crate) fn node(node: u32) -> String {
    format!("N{node}")
}

/// The node, unless its id is 0, which stands for none.
pub(crate) fn known_node(id: u32) -> Option<String> {
    (id > 0).then(|| node(id))
}

pub(crate) fn node_names(ids: &[u32]) -> Vec<String> {
    ids.iter().map(|id| node(*id)).collect()
}

/// `N1 N2 N3`, or `-`.
pub(crate) fn nodes(ids: &[u32]) -> String {
    or_dash(unless_empty(&node_names(ids).join(" ")))
}

/// Messages of nodes have an empty text for a missing one.
pub(crate) fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
