//! Removes values from the errors of parsers, because a reload writes such errors to the log.
//!
//! The name of an option does not tell whether its value is a secret. A key can be mistyped, users choose the names of
//! headers, and a private key spans many lines. These errors therefore name only the place and the kind of a value.

/// How the parsers begin an error that quotes a value. It continues with `KIND VALUE, expected KIND`.
const MISMATCHES: [&str; 3] = ["found ", "invalid type: ", "invalid value: "];

/// A syntax error of TOML without the line that it quotes.
pub(crate) fn without_source_line(problem: &str) -> String {
    let is_margin = |letter: char| letter == ' ' || letter.is_ascii_digit();
    let is_quotation = |line: &&str| line.trim_start_matches(is_margin).starts_with('|');
    let parts: Vec<String> = problem.lines().filter(|line| !is_quotation(line)).map(without_value).collect();
    parts.join(": ")
}

/// An error about the type of a value, without that value. Other errors stay as they are.
pub(crate) fn without_value(problem: &str) -> String {
    let is_mismatch = MISMATCHES.iter().any(|start| problem.starts_with(start));
    let Some((found, expected)) = problem.rsplit_once(", expected ").filter(|_| is_mismatch) else {
        return problem.to_owned();
    };
    let kind = found.split(['"', '`']).next().unwrap_or_default();
    format!("{}, expected {expected}", kind.trim_end())
}
