//! Output: text, nodes and errors. The formats that `abide` shares are in `abide_terminal`.

use std::process::ExitCode;

pub(crate) use abide_terminal::{
    count, duration, json_lines, or_dash, since, size, table, time, use_style,
};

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
    abide_terminal::redraw(text)
        .map(drop)
        .map_err(Failure::Output)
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

/// `N1 N2 N3`, or `-`.
pub(crate) fn nodes(nodes: &[u32]) -> String {
    let names: Vec<String> = nodes.iter().map(|id| node(*id)).collect();
    or_dash((!names.is_empty()).then(|| names.join(" ")))
}
