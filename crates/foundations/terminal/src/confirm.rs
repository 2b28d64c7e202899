//! Shows the plan of a change and asks for confirmation.
//!
//! Start at [`confirm`]. The plan and the question go to stderr, because stdout is for data. `--yes` skips the
//! question. The end of the input counts as no.

use std::io::{self, BufRead, IsTerminal as _, Write};

use crate::escape::{LINE_CHARACTERS_MAX, escape, one_line};

/// The answer that confirms a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// `y` or `yes`.
    Yes,
    /// Exactly this text, such as the name of the node to remove. For changes that cannot be undone.
    Word(String),
}

/// Prints the plan and asks for confirmation, unless `yes` is set. Returns whether the change is confirmed.
pub fn confirm(plan: &[String], answer: &Answer, yes: bool) -> bool {
    let stdin = io::stdin();
    let stderr = io::stderr();
    if yes {
        // Another thread can hold the lock of stdin for good, as that of an MCP server does.
        return ask(plan, answer, yes, &mut io::empty(), &mut stderr.lock());
    }
    let is_confirmed = ask(plan, answer, yes, &mut stdin.lock(), &mut stderr.lock());
    if !stdin.is_terminal() {
        // Only a terminal echoes the answer, which ends the line of the question.
        let _ = writeln!(stderr.lock());
    }
    is_confirmed
}

/// Whether a person can answer questions, because stdin is a terminal.
pub fn can_ask() -> bool {
    io::stdin().is_terminal()
}

/// Asks an open question, and returns the typed line. `None` at the end of the input.
pub fn prompt(question: &str) -> Option<String> {
    // Errors on stderr cannot be reported anywhere.
    let _ = write!(io::stderr().lock(), "{} ", escape(question));
    let mut typed = String::new();
    let bytes = io::stdin().read_line(&mut typed).ok()?;
    (bytes > 0).then(|| typed.trim().to_owned())
}

fn ask(plan: &[String], answer: &Answer, yes: bool, input: &mut dyn BufRead, output: &mut dyn Write) -> bool {
    // Errors on stderr cannot be reported anywhere.
    for line in plan {
        let _ = writeln!(output, "{}", one_line(line, LINE_CHARACTERS_MAX));
    }
    if yes {
        return true;
    }
    let _ = match answer {
        Answer::Yes => write!(output, "Continue? [y/N] "),
        Answer::Word(word) => write!(output, "This cannot be undone. Type {} to confirm: ", escape(word)),
    };
    let _ = output.flush();
    let mut typed = String::new();
    // An input that cannot be read counts as no.
    let _ = input.read_line(&mut typed);
    let typed = typed.trim();
    match answer {
        Answer::Yes => ["y", "yes"].contains(&typed.to_lowercase().as_str()),
        Answer::Word(word) => typed == word,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Compares the output and the decision.
    fn check(answer: Answer, yes: bool, typed: &str, expected: Expect) {
        let mut output = Vec::new();
        let plan = ["N3 will be drained".to_owned()];
        let asked = ask(&plan, &answer, yes, &mut typed.as_bytes(), &mut output);
        let text = String::from_utf8(output).unwrap();
        let outcome = if asked { "confirmed" } else { "rejected" };
        expected.assert_eq(&format!("{text}\n{outcome}\n"));
    }

    #[test]
    fn only_yes_confirms() {
        check(
            Answer::Yes,
            false,
            "Yes\n",
            expect![[r#"
                N3 will be drained
                Continue? [y/N] 
                confirmed
            "#]],
        );
        check(
            Answer::Yes,
            false,
            "\n",
            expect![[r#"
                N3 will be drained
                Continue? [y/N] 
                rejected
            "#]],
        );
        check(
            Answer::Yes,
            false,
            "",
            expect![[r#"
                N3 will be drained
                Continue? [y/N] 
                rejected
            "#]],
        );
    }

    #[test]
    fn a_change_that_cannot_be_undone_requires_a_name() {
        let word = || Answer::Word("node3".to_owned());
        check(
            word(),
            false,
            "y\n",
            expect![[r#"
                N3 will be drained
                This cannot be undone. Type node3 to confirm: 
                rejected
            "#]],
        );
        check(
            word(),
            false,
            "node3\n",
            expect![[r#"
                N3 will be drained
                This cannot be undone. Type node3 to confirm: 
                confirmed
            "#]],
        );
    }

    #[test]
    fn the_flag_yes_skips_the_question() {
        check(
            Answer::Word("node3".to_owned()),
            true,
            "",
            expect![[r#"
                N3 will be drained

                confirmed
            "#]],
        );
    }
}
