//! One line for an error and its causes.

use std::error::Error;

use crate::credentials::masked_text;

/// The error and its causes, outermost first, separated by colons.
///
/// A cause whose text is already there is skipped: some libraries repeat the cause in their own message. Libraries also
/// quote the URLs of their requests, so the credentials in those are masked.
pub fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    masked_text(&text).into_owned()
}

/// The first error of a chain, which tells users more than the errors that it caused.
pub fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Layer(&'static str, Option<Box<Layer>>);

    impl std::fmt::Display for Layer {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Layer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            let cause = self.1.as_deref();
            cause.map(|cause| cause as &(dyn Error + 'static))
        }
    }

    #[test]
    fn every_cause_is_named_once() {
        let disk = Layer("disk full", None);
        let write = Layer("cannot write: disk full", Some(Box::new(disk)));
        let start = Layer("cannot start", Some(Box::new(write)));
        assert_eq!(error_chain(&start), "cannot start: cannot write: disk full");
        assert_eq!(root_cause(&start), "disk full");
    }
}
