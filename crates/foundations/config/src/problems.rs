//! What can be wrong with a configuration: errors, and warnings.

use std::fmt;
use std::io;
use std::path::PathBuf;

use crate::validate::InvalidValue;

/// Maximum number of names in a warning.
const NAMES_SHOWN: usize = 10;

/// Why the configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file is missing or not readable.
    #[error("cannot read configuration file {path}")]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Cause from the operating system.
        source: io::Error,
    },
    /// The file is not valid TOML.
    #[error("cannot parse {path}: {problem}")]
    Syntax {
        /// Path of the file.
        path: PathBuf,
        /// Line, column and description.
        problem: String,
    },
    /// A key is unknown, or its value has the wrong type.
    #[error("{origin}: {problem}")]
    Value {
        /// File or environment variable with the value.
        origin: String,
        /// Key, value and valid alternatives.
        problem: String,
    },
    /// A value is out of range or conflicts with another one.
    #[error(transparent)]
    Invalid(#[from] InvalidValue),
}

/// A part of the configuration that has no effect, or that may be misread.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// An environment variable starts with `ABIDE_` but does not match an option. This is not an
    /// error, because orchestrators set such variables for services with the name `abide`.
    UnknownVariable(String),
    /// An environment variable has the words of an option, with other separators. It sets that option.
    Misspelled {
        /// Its name.
        name: String,
        /// The documented name.
        right: String,
    },
    /// Settings for the Restate server do not match an option, or have a value that is invalid here.
    WithoutEquivalent(Vec<String>),
    /// The configuration file for the Restate server cannot be read or parsed.
    UnusableFile {
        /// The value of its variable.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// A value probably has another meaning than its author intends.
    Doubtful {
        /// File or environment variable with the value.
        origin: String,
        /// Section and key.
        key: String,
        /// The stored value, and how to write another one.
        reading: String,
    },
    /// A key of another service registry has no equivalent here.
    NoEquivalent {
        /// File with the key.
        origin: String,
        /// Section and key.
        key: String,
    },
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownVariable(name) => {
                write!(f, "ignoring unknown environment variable {name}")
            }
            Self::Misspelled { name, right } => write!(f, "reading {name} as {right}"),
            Self::WithoutEquivalent(names) => {
                let (shown, more) = names.split_at(names.len().min(NAMES_SHOWN));
                let shown = shown.join(", ");
                write!(f, "ignoring settings without an equivalent option: {shown}")?;
                match more.len() {
                    0 => Ok(()),
                    more => write!(f, " and {more} more"),
                }
            }
            Self::UnusableFile { path, reason } => write!(f, "ignoring the configuration file {path}: {reason}"),
            Self::Doubtful { origin, key, reading } => write!(f, "{origin}: `{key}` {reading}"),
            Self::NoEquivalent { origin, key } => {
                write!(f, "{origin}: ignoring `{key}`, which has no equivalent")
            }
        }
    }
}
