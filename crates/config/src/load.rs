//! Reads the configuration from its sources.
//!
//! Defaults, the file and the environment are merged, converted to [`Config`] and checked. Start
//! at [`Config::load`].

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use config::{ConfigError as SourceError, File, FileFormat};
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use toml::{Table, Value};

use crate::obsolete::{self, OBSOLETE_KEYS, ObsoleteKey};
use crate::registry_file;
use crate::root::Config;
use crate::text::ByteCount;
use crate::validate::InvalidValue;

/// Prefix of environment variables.
pub(crate) const PREFIX: &str = "ABIDE_";
/// Maximum number of names in a warning.
const NAMES_SHOWN: usize = 10;
/// Separator between the levels of the tree in environment variables.
const NESTING: &str = "__";
/// Kafka properties and headers whose name contains one of these words are not shown.
const SECRET_WORDS: [&str; 8] = [
    "auth", "cookie", "jaas", "key", "password", "secret", "token", "username",
];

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

/// A part of the configuration that has no effect or will stop working.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// An environment variable starts with `ABIDE_` but does not match an option. This is not an
    /// error, because orchestrators set such variables for services with the name `abide`.
    UnknownVariable(String),
    /// Settings for the Restate server do not match an option, or have a value that is invalid here.
    WithoutEquivalent(Vec<String>),
    /// An option has a new name.
    Renamed {
        /// File or environment variable with the old name.
        origin: String,
        /// Old name.
        key: &'static str,
        /// New name.
        replacement: &'static str,
    },
    /// An option was removed.
    Removed {
        /// File or environment variable with the option.
        origin: String,
        /// Name of the option.
        key: &'static str,
    },
    /// A key of another service registry has no equivalent here.
    NoEquivalent {
        /// File with the key.
        origin: String,
        /// Section and key.
        key: String,
    },
}

impl Warning {
    fn obsolete(origin: String, obsolete: ObsoleteKey) -> Self {
        let ObsoleteKey { key, replacement } = obsolete;
        match replacement {
            Some(replacement) => Self::Renamed {
                origin,
                key,
                replacement,
            },
            None => Self::Removed { origin, key },
        }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownVariable(name) => {
                write!(f, "ignoring unknown environment variable {name}")
            }
            Self::WithoutEquivalent(names) => {
                let (shown, more) = names.split_at(names.len().min(NAMES_SHOWN));
                let shown = shown.join(", ");
                write!(f, "ignoring settings without an equivalent option: {shown}")?;
                match more.len() {
                    0 => Ok(()),
                    more => write!(f, " and {more} more"),
                }
            }
            Self::Renamed {
                origin,
                key,
                replacement,
            } => write!(f, "{origin}: `{key}` was renamed to `{replacement}`"),
            Self::Removed { origin, key } => {
                write!(f, "{origin}: `{key}` was removed and has no effect")
            }
            Self::NoEquivalent { origin, key } => {
                write!(f, "{origin}: ignoring `{key}`, which has no equivalent")
            }
        }
    }
}

impl Config {
    /// Merges the defaults, the file at `path` and the variables in `environment` that start with
    /// `ABIDE_`, and checks the result.
    ///
    /// # Errors
    /// The first problem, with its location and valid alternatives.
    pub fn load(
        path: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        Self::load_within(None, path, environment)
    }

    /// As [`Config::load`], with defaults that fit into `memory`; see [`crate::available_memory`].
    ///
    /// # Errors
    /// The first problem, with its location and valid alternatives.
    pub fn load_within(
        memory: Option<ByteCount>,
        path: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (variables, mut warnings) = sort_variables(environment);
        let mut sources = config::Config::builder();
        if let Some(path) = path {
            let mut file = read_file(path)?;
            let origin = path.display().to_string();
            let obsolete = obsolete::upgrade(&mut file).into_iter();
            warnings.extend(obsolete.map(|key| Warning::obsolete(origin.clone(), key)));
            let unknown = registry_file::translate(&mut file).into_iter();
            warnings.extend(unknown.map(|key| Warning::NoEquivalent {
                origin: origin.clone(),
                key,
            }));
            sources = sources.add_source(File::from_str(&file.to_string(), FileFormat::Toml));
        }
        let mut overrides = nest(&variables)?;
        // Only inline tables, such as `ABIDE_WORKER={...}`, can still contain obsolete keys.
        for obsolete in obsolete::upgrade(&mut overrides) {
            let section = obsolete.key.split('.').next().unwrap_or_default();
            let variable = variables.get(section);
            let origin = variable.map_or_else(String::new, |variable| variable.name.clone());
            warnings.push(Warning::obsolete(origin, obsolete));
        }
        sources = sources.add_source(File::from_str(&overrides.to_string(), FileFormat::Toml));
        let origin = Origin { path, variables };
        let merged = sources.build().map_err(|error| origin.locate(&error))?;
        let mut config: Self =
            (merged.clone().try_deserialize()).map_err(|error| origin.locate(&error))?;
        if let Some(memory) = config.memory_limit.or(memory) {
            config.fit_into(memory, |key| merged.get::<config::Value>(key).is_ok());
        }
        if config.node_name.is_empty() {
            config.node_name = host_name();
        }
        config.validate()?;
        Ok((config, warnings))
    }

    /// The configuration without credentials for Kafka clusters and services. Other secrets are never serialized.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let is_shown = |name: &str| {
            let name = name.to_ascii_lowercase();
            !SECRET_WORDS.iter().any(|word| name.contains(word))
        };
        let mut shown = self.clone();
        for cluster in &mut shown.ingress.kafka_clusters {
            cluster.properties.retain(|name, _| is_shown(name));
        }
        let headers = &mut shown.worker.invoker.additional_request_headers;
        headers.retain(|name, _| is_shown(name));
        // The names of tokens for collectors, such as `x-honeycomb-team`, contain no telling word.
        shown.tracing_headers.clear();
        shown
    }

    /// Formats the configuration as a file that [`Config::load`] accepts, without secrets.
    ///
    /// # Panics
    /// Never, because every field can be represented in TOML. A test covers all fields.
    pub fn to_toml(&self) -> String {
        let shown = self.without_secrets();
        toml::to_string_pretty(&shown).expect("every field can be represented in TOML")
    }
}

fn read_file(path: &Path) -> Result<Table, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    text.parse()
        .map_err(|error: toml::de::Error| ConfigError::Syntax {
            path: path.to_owned(),
            problem: error.to_string(),
        })
}

/// An environment variable that sets an option.
struct Variable {
    name: String,
    value: String,
}

/// Returns the variables by the key that they set, and warnings about the others.
fn sort_variables(
    environment: impl IntoIterator<Item = (String, String)>,
) -> (BTreeMap<String, Variable>, Vec<Warning>) {
    let known = fields_of::<Config>();
    let mut variables = BTreeMap::new();
    let mut warnings = Vec::new();
    for (name, value) in environment {
        let Some(rest) = name.strip_prefix(PREFIX) else {
            continue;
        };
        let key = rest
            .split(NESTING)
            .map(|part| part.to_ascii_lowercase().replace('_', "-"))
            .collect::<Vec<_>>()
            .join(".");
        let section = key.split('.').next().unwrap_or_default();
        if !known.contains(&section) {
            warnings.push(Warning::UnknownVariable(name));
            continue;
        }
        let obsolete = OBSOLETE_KEYS.into_iter().find(|known| known.key == key);
        let Some(obsolete) = obsolete else {
            variables.insert(key, Variable { name, value });
            continue;
        };
        warnings.push(Warning::obsolete(name.clone(), obsolete));
        if let Some(key) = obsolete.replacement {
            let variable = Variable { name, value };
            variables.entry(key.to_owned()).or_insert(variable);
        }
    }
    (variables, warnings)
}

/// Converts the variables to a tree. Values that look like a list or a table are parsed as TOML.
/// Other values stay text, which is converted to a number or a boolean where necessary.
fn nest(variables: &BTreeMap<String, Variable>) -> Result<Table, ConfigError> {
    let mut root = Table::new();
    for (key, Variable { name, value }) in variables {
        let invalid = |problem: String| ConfigError::Value {
            origin: name.clone(),
            problem,
        };
        let value = if value.trim_start().starts_with(['[', '{']) {
            let line: Table = format!("value = {value}")
                .parse()
                .map_err(|error| invalid(format!("invalid list or table: {error}")))?;
            line["value"].clone()
        } else {
            Value::String(value.clone())
        };
        let (parents, last) = key.rsplit_once('.').unwrap_or(("", key));
        let mut table = &mut root;
        for part in parents.split('.').filter(|part| !part.is_empty()) {
            let next = table
                .entry(part)
                .or_insert_with(|| Value::Table(Table::new()));
            table = next
                .as_table_mut()
                .ok_or_else(|| invalid(format!("`{part}` is not a section")))?;
        }
        table.insert(last.to_owned(), value);
    }
    Ok(root)
}

/// The sources of the values, for error messages.
struct Origin<'a> {
    path: Option<&'a Path>,
    variables: BTreeMap<String, Variable>,
}

impl Origin<'_> {
    fn locate(&self, error: &SourceError) -> ConfigError {
        let (key, problem) = explain(error);
        let variable = self
            .variables
            .iter()
            .find(|(name, _)| key.as_deref() == Some(name) || problem_names(&problem, name));
        let origin = match (variable, self.path) {
            (Some((_, variable)), _) => variable.name.clone(),
            (None, Some(path)) => path.display().to_string(),
            (None, None) => "environment".to_owned(),
        };
        let problem = match key {
            Some(key) => format!("`{key}`: {problem}"),
            None => problem,
        };
        ConfigError::Value { origin, problem }
    }
}

/// Whether the problem is that the last part of `key` is unknown. Such an error does not contain
/// the key.
fn problem_names(problem: &str, key: &str) -> bool {
    let last = key.rsplit('.').next().unwrap_or(key);
    problem.starts_with(&format!("unknown field `{last}`"))
}

/// Splits an error of the `config` library into the key and the description.
fn explain(error: &SourceError) -> (Option<String>, String) {
    match error {
        SourceError::Type {
            unexpected,
            expected,
            key,
            ..
        } => (
            key.clone(),
            format!("found {unexpected}, expected {expected}"),
        ),
        SourceError::At { error, key, .. } => {
            let (inner, problem) = explain(error);
            (inner.or_else(|| key.clone()), problem)
        }
        SourceError::Message(problem) => (None, problem.clone()),
        other => (None, other.to_string()),
    }
}

/// The host name of this machine.
fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}

/// The names of the fields of a struct, as serde expects them.
fn fields_of<T: DeserializeOwned>() -> &'static [&'static str] {
    struct FieldNames(Option<&'static [&'static str]>);

    #[derive(Debug)]
    struct Done;

    impl fmt::Display for Done {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("only the names of the fields are read")
        }
    }

    impl std::error::Error for Done {}

    impl de::Error for Done {
        fn custom<M: fmt::Display>(_: M) -> Self {
            Self
        }
    }

    impl<'de> Deserializer<'de> for &mut FieldNames {
        type Error = Done;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Done> {
            Err(Done)
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            _: V,
        ) -> Result<V::Value, Done> {
            self.0 = Some(fields);
            Err(Done)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    let mut names = FieldNames(None);
    let _ = T::deserialize(&mut names);
    names.0.unwrap_or_default()
}
