//! Writes to stdout and stderr.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};

use abide_types::credentials::masked_text;
use serde::de::IgnoredAny;

use crate::escape::{escape, message};

/// Clears the screen and moves the cursor to the top left.
const CLEAR: &str = "\x1b[2J\x1b[H";

thread_local! {
    /// Set while [`with_notes`] polls its future.
    static NOTES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Prints a line to stderr. Takes the arguments of `eprintln!`.
#[macro_export]
macro_rules! note {
    ($($arguments:tt)*) => {
        $crate::note_line(&format!($($arguments)*))
    };
}

/// Prints a line to stderr. Use it through [`note!`].
pub fn note_line(line: &str) {
    NOTES.with_borrow_mut(|notes| {
        if let Some(notes) = notes {
            notes.push(line.to_owned());
        }
    });
    // Errors on stderr cannot be reported anywhere.
    let _ = writeln!(io::stderr().lock(), "{}", message(line));
}

/// Runs `work`, and also returns the lines that it has printed with [`note!`].
pub async fn with_notes<T>(work: impl Future<Output = T>) -> (T, Vec<String>) {
    let mut work = Box::pin(work);
    let mut notes = Vec::new();
    let polling = std::future::poll_fn(|context| {
        let outer = NOTES.replace(Some(Vec::new()));
        let polled = work.as_mut().poll(context);
        notes.extend(NOTES.replace(outer).unwrap_or_default());
        polled
    });
    (polling.await, notes)
}

/// Writes a part of the output to stdout. Returns false if the pipe is closed, as with `head`.
///
/// # Errors
/// Fails if stdout cannot be written for another reason.
pub fn piece(text: &str) -> io::Result<bool> {
    write(escape(text).as_bytes())
}

/// Like [`piece`], but replaces the content of the terminal.
///
/// # Errors
/// As for [`piece`].
pub fn redraw(text: &str) -> io::Result<bool> {
    write(format!("{CLEAR}{}", escape(text)).as_bytes())
}

/// Like [`piece`], for the result of a handler or a value of its state. Files and pipes receive an equivalent value.
///
/// # Errors
/// As for [`piece`].
pub fn payload(text: &str) -> io::Result<bool> {
    write(payload_text(text, io::stdout().is_terminal()).as_bytes())
}

/// Like [`payload`], for any bytes. Files and pipes receive exactly these.
///
/// # Errors
/// As for [`piece`]. A terminal also refuses bytes that are not text.
pub fn raw(bytes: &[u8]) -> io::Result<bool> {
    if !io::stdout().is_terminal() {
        return write(bytes);
    }
    let text = str::from_utf8(bytes).map_err(|_| io::Error::other("it is not text; redirect it to a file"))?;
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    piece(&format!("{text}{end}"))
}

fn payload_text(text: &str, is_terminal: bool) -> Cow<'_, str> {
    if serde_json::from_str::<IgnoredAny>(text).is_ok() {
        // A carriage return can only be white space here, where an escape would be invalid.
        return Cow::Owned(escape(&text.replace('\r', "")).into_owned());
    }
    if is_terminal { escape(text) } else { Cow::Borrowed(text) }
}

fn write(bytes: &[u8]) -> io::Result<bool> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error),
    }
}

/// Prints an error and its hint to stderr, without the credentials of URLs.
pub fn report(error: &dyn Display, hint: Option<&str>) {
    report_unmasked(&masked_text(&error.to_string()), hint.map(masked_text).as_deref());
}

/// Like [`report`], for an error that a user's own code has returned. Its URLs are that user's text, and stay as they are.
pub fn report_unmasked(error: &dyn Display, hint: Option<&str>) {
    let mut stderr = io::stderr().lock();
    let colour = stderr.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let (red, plain) = if colour { ("\x1b[31m", "\x1b[0m") } else { ("", "") };
    // Errors on stderr cannot be reported anywhere.
    let _ = writeln!(stderr, "{red}error:{plain} {}", message(&error.to_string()));
    if let Some(hint) = hint {
        let _ = writeln!(stderr, "hint: {}", message(hint));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn payloads_keep_their_meaning_outside_a_terminal() {
        assert_eq!(payload_text("a,b\r\n", false), "a,b\r\n");
        assert_eq!(payload_text("a,b\r\n", true), "a,b\\u000d\n");
        for is_terminal in [false, true] {
            let json = payload_text("[\r\n\"\u{202e}\"]", is_terminal);
            assert_eq!(json, "[\n\"\\u202e\"]");
        }
    }

    /// Runs itself in a second process, whose streams it reads.
    #[test]
    fn no_stream_receives_control_characters() {
        const MARKER: &str = "TEST_WRITES";
        if std::env::var_os(MARKER).is_some() {
            let text = "key\u{1b}]0;";
            piece(text).unwrap();
            note!("{text}");
            report(&text, Some(text));
            crate::confirm(&[text.to_owned()], &crate::Answer::Word(text.to_owned()), false);
            return;
        }
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "streams::tests::no_stream_receives_control_characters"])
            .env(MARKER, "1")
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(text.matches(r"key\u001b]0;").count(), 6, "{text:?}");
    }
}
