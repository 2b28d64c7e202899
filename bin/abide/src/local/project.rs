//! The services of the project in the current folder, as `abide-test.toml` lists them. Start at [`listed_services`].

use std::io;

use abide_input::text;
use serde::Deserialize;

use super::endpoint::Endpoint;
use crate::cli::mount_path;
use crate::failure::Failure;

/// Names the services if the command line does not.
pub(crate) const FILE: &str = "abide-test.toml";

/// Where a service comes from.
pub(crate) enum Source {
    /// A shell command that starts it, and the path of its handlers.
    Command { text: String, path: String },
    /// It runs already, perhaps in a debugger.
    Running(Endpoint),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    services: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "a service is a text, or a table with `command` and `path`")]
enum Entry {
    Plain(String),
    Mounted { command: String, path: Option<String> },
}

/// The services in [`FILE`], or none if it does not exist. `default_path` applies to those without a path.
pub(crate) fn listed_services(default_path: &str) -> Result<Vec<Source>, Failure> {
    let content = match text::read(FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        content => content.map_err(Failure::cannot(&format!("read {FILE}")))?,
    };
    parse_list(&content, default_path)
}

fn parse_list(content: &str, default_path: &str) -> Result<Vec<Source>, Failure> {
    let invalid = |error: &str| Failure::Usage {
        message: format!("invalid {FILE}: {}", error.trim_end()),
        hint: r#"write a line such as: services = ["npm start", { command = "node app.js", path = "/restate" }]"#
            .to_owned(),
    };
    let file: File = text::parse_toml(content).map_err(|error| invalid(&error))?;
    let source = |entry: Entry| match entry {
        Entry::Plain(command) | Entry::Mounted { command, path: None } => Source::parse(command, default_path),
        Entry::Mounted { command, path: Some(path) } => Source::parse(command, &mount_path(&path).map_err(invalid)?),
    };
    file.services.into_iter().map(source).collect()
}

impl Source {
    /// Reads a port, a URL or a command.
    pub(crate) fn parse(text: String, path: &str) -> Result<Self, Failure> {
        let is_word = !text.contains(char::is_whitespace);
        let has_port = text.rsplit(':').next().is_some_and(|port| port.parse::<u16>().is_ok());
        if is_word && (has_port || text.contains("://")) {
            return Ok(Self::Running(Endpoint::parse(&text)?.below(path)));
        }
        Ok(Self::Command { text, path: path.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_a_command_unless_it_is_an_address() {
        let parse = |text: &str| Source::parse(text.to_owned(), "");
        for address in ["9080", "localhost:9080", "http://shop/api"] {
            assert!(matches!(parse(address), Ok(Source::Running(_))), "{address}");
        }
        for command in ["npm start", "./serve", "serve", "hypercorn app -b localhost:9080"] {
            assert!(matches!(parse(command), Ok(Source::Command { .. })), "{command}");
        }
    }

    #[test]
    fn each_listed_service_can_have_a_path() {
        let paths = |services: &str| {
            let path = |source: Source| match source {
                Source::Command { path, .. } => path,
                Source::Running(endpoint) => endpoint.url.path().to_owned(),
            };
            let sources = parse_list(&format!("services = [{services}]"), "/default").ok()?;
            Some(Vec::from_iter(sources.into_iter().map(path)).join(" "))
        };
        let list = r#""a", { command = "b", path = "api/" }, { command = "c" }, "9080", "http://shop/own""#;
        assert_eq!(paths(list).as_deref(), Some("/default /api /default /default /own"));
        for wrong in
            [r#"{ path = "/api" }"#, r#"{ command = "a", mount = "/api" }"#, r#"{ command = "a", path = "?" }"#]
        {
            assert_eq!(paths(wrong), None, "{wrong}");
        }
    }
}
