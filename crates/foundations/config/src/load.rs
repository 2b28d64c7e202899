//! Reads the configuration from its sources.
//!
//! Defaults, the file and the environment are merged, converted to [`Config`] and checked. Start
//! at [`Config::load`].

use std::path::Path;

use abide_input::shape::{self, Shape};
use abide_input::text::{line_of, parse_toml, read};
use abide_types::credentials::{is_secret_name, masked_address, masked_text};
use config::{ConfigError as SourceError, File, FileFormat};
use toml::Table;

use crate::machine::Machine;
use crate::problems::{ConfigError, Warning};
use crate::root::Config;
use crate::secrets::{without_source_line, without_value};
use crate::variables::{self, Variables};
use crate::{registry_file, spelling};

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
        Self::load_within(Machine::default(), path, environment)
    }

    /// As [`Config::load`], with the default budgets for `machine`.
    ///
    /// # Errors
    /// The first problem, with its location and valid alternatives.
    pub fn load_within(
        machine: Machine,
        path: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let (mut config, warnings) = Self::load_without_default_name(machine, path, environment)?;
        if config.node_name.is_empty() {
            config.node_name = host_name();
        }
        Ok((config, warnings))
    }

    /// As [`Config::load_within`], but `node_name` stays empty if no source sets it. The server then looks for the name
    /// in `base_dir`.
    ///
    /// # Errors
    /// The first problem, with its location and valid alternatives.
    pub fn load_without_default_name(
        machine: Machine,
        path: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Self, Vec<Warning>), ConfigError> {
        let mut warnings = Vec::new();
        let variables = variables::sort(environment, &mut warnings)?;
        let file = path.map(read_file).transpose()?;
        let mut tables = Vec::new();
        let mut errors = Vec::new();
        if let Some((path, text)) = &file {
            let syntax = |problem: String| ConfigError::Syntax {
                path: path.to_path_buf(),
                problem: without_source_line(&problem),
            };
            let mut file = parse_toml(text).map_err(syntax)?;
            let origin = path.display().to_string();
            let unknown = registry_file::translate(&mut file).into_iter();
            warnings.extend(unknown.map(|key| Warning::NoEquivalent { origin: origin.clone(), key }));
            tables.push(file);
        }
        tables.push(variables::nest(&variables)?);
        let mut sources = config::Config::builder();
        for table in &mut tables {
            spelling::correct(table, &mut errors);
            sources = sources.add_source(File::from_str(&table.to_string(), FileFormat::Toml));
        }
        let origin = ValueSources { file, variables };
        if let Some((key, problem)) = errors.pop() {
            return Err(origin.error(Some(key), problem));
        }
        let merged = sources.build().map_err(|error| origin.locate(&error))?;
        let mut config: Self = merged.clone().try_deserialize().map_err(|error| origin.locate(&error))?;
        config.fit_into(machine, |key| merged.get::<config::Value>(key).is_ok());
        let has_name = !config.node_name.is_empty();
        if !has_name {
            // The validation requires a name.
            config.node_name = host_name();
        }
        config.validate().map_err(|invalid| match origin.of(invalid.key) {
            Some(origin) => {
                let problem = invalid.to_string();
                ConfigError::Value { origin, problem }
            }
            None => invalid.into(),
        })?;
        warnings.extend(origin.doubts(merged, &config));
        if !has_name {
            config.node_name.clear();
        }
        Ok((config, warnings))
    }

    /// The configuration without credentials for Kafka clusters and services, and with those of URLs masked. Other
    /// secrets are never serialized.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let mut shown = self.clone();
        for cluster in &mut shown.ingress.kafka_clusters {
            cluster.properties.retain(|name, _| !is_secret_name(name));
        }
        let headers = &mut shown.worker.invoker.additional_request_headers;
        headers.retain(|name, _| !is_secret_name(name));
        // The names of tokens for collectors, such as `x-honeycomb-team`, contain no telling word.
        shown.tracing_headers.clear();
        shown.mask_urls();
        shown
    }

    fn mask_urls(&mut self) {
        let snapshots = &mut self.worker.snapshots;
        let invoker = &mut self.worker.invoker;
        let options = [
            &mut self.advertised_address,
            &mut self.ingress.advertised_address,
            &mut self.admin.advertised_address,
            &mut self.dial_in.advertised_address,
            &mut self.tracing_endpoint,
            &mut self.tracing_services_endpoint,
            &mut snapshots.destination,
            &mut snapshots.aws_endpoint_url,
            &mut invoker.http_proxy,
        ];
        let mut addresses: Vec<&mut String> = options.into_iter().flatten().collect();
        addresses.extend(&mut self.metadata_client.addresses);
        addresses.extend(&mut snapshots.backup_destinations);
        // These need not be URLs, and an `@` in them can belong to a name.
        let mut texts: Vec<&mut String> = invoker.additional_request_headers.values_mut().collect();
        for cluster in &mut self.ingress.kafka_clusters {
            addresses.extend(&mut cluster.brokers);
            texts.extend(cluster.properties.values_mut());
        }
        for issuer in &mut self.access.issuers {
            texts.push(&mut issuer.issuer);
            texts.extend(&mut issuer.keys);
        }
        for address in addresses {
            *address = masked_address(address);
        }
        for text in texts {
            *text = masked_text(text).into_owned();
        }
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

fn read_file(path: &Path) -> Result<(&Path, String), ConfigError> {
    let text = read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    Ok((path, text))
}

/// The sources of the values, for error messages.
struct ValueSources<'a> {
    /// The path and the content of the file.
    file: Option<(&'a Path, String)>,
    variables: Variables,
}

impl ValueSources<'_> {
    fn locate(&self, error: &SourceError) -> ConfigError {
        let (key, problem) = explain(error);
        let path: Vec<&str> = key.iter().flat_map(|key| key.split('.')).collect();
        // A secret can be in any text, list or table.
        let is_flag = shape::at::<Config>(&path) == Shape::Flag;
        let problem = if is_flag { problem } else { without_value(&problem) };
        self.error(key, problem)
    }

    fn error(&self, key: Option<String>, problem: String) -> ConfigError {
        // Such an error has the key of the section.
        let unknown = problem.strip_prefix("unknown field `").and_then(|rest| rest.split('`').next());
        let path: Vec<&str> = key.as_deref().into_iter().chain(unknown).collect();
        let origin = self.of(&path.join(".")).unwrap_or_else(|| match &self.file {
            Some((path, _)) => path.display().to_string(),
            None => "environment".to_owned(),
        });
        let problem = match key {
            Some(key) => format!("`{key}`: {problem}"),
            None => problem,
        };
        ConfigError::Value { origin, problem: masked_text(&problem).into_owned() }
    }

    /// Warnings about the values of `written` that `config` may have misread.
    fn doubts(&self, written: config::Config, config: &Config) -> Vec<Warning> {
        let written: Table = written.try_deserialize().unwrap_or_default();
        let stored = Table::try_from(config.without_secrets()).unwrap_or_default();
        let warning = |(key, reading): spelling::Remark| Warning::Doubtful {
            origin: self.of(&key).unwrap_or_default(),
            key,
            reading,
        };
        let doubts = spelling::doubts(&written, &stored);
        let commented = self.variables.iter().filter(|(_, variable)| variable.has_comment());
        let commented = commented.map(|(key, _)| (key.clone(), "is read with that comment".to_owned()));
        doubts.into_iter().chain(commented).map(warning).collect()
    }

    /// The variable that sets `key`, or else its place in the file.
    fn of(&self, key: &str) -> Option<String> {
        let parts = |key| str::split(key, ['.', '[']);
        let is_related = |set| parts(set).zip(parts(key)).all(|(a, b)| a == b);
        if let Some((_, variable)) = self.variables.iter().find(|(set, _)| is_related(set.as_str())) {
            return Some(variable.origin());
        }
        let (path, text) = self.file.as_ref()?;
        Some(format!("{}:{}", path.display(), line_of(text, parts(key))?))
    }
}

/// Splits an error of the `config` library into the key and the description.
fn explain(error: &SourceError) -> (Option<String>, String) {
    match error {
        SourceError::Type { unexpected, expected, key, .. } => {
            (key.clone(), format!("found {unexpected}, expected {expected}"))
        }
        SourceError::At { error, key, .. } => {
            let (inner, problem) = explain(error);
            (inner.or_else(|| key.clone()), problem)
        }
        SourceError::Message(problem) => (None, problem.clone()),
        other => (None, other.to_string()),
    }
}

/// The host name of this machine.
pub fn host_name() -> String {
    match rustix::system::uname().nodename().to_str() {
        Ok("") | Err(_) => "localhost".to_owned(),
        Ok(name) => name.to_owned(),
    }
}
