//! The services of the project in the current folder, as `abide-test.toml` lists them. Start at [`listed_services`].

use std::{fs, io};

use abide_input::text;
use serde::Deserialize;

use super::endpoint::Endpoint;
use crate::failure::Failure;

/// Names the services if the command line does not.
pub(crate) const FILE: &str = "abide-test.toml";

/// Where a service comes from.
pub(crate) enum Source {
    /// A shell command that starts it.
    Command(String),
    /// It runs already, perhaps in a debugger.
    Running(Endpoint),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    services: Vec<String>,
}

/// The services in [`FILE`]. None if the file does not exist.
pub(crate) fn listed_services() -> Result<Vec<Source>, Failure> {
    let content = match fs::read(FILE).and_then(|bytes| text::decode(&bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        content => content.map_err(Failure::cannot(&format!("read {FILE}")))?,
    };
    let file: File = text::parse_toml(&content).map_err(|error| Failure::Usage {
        message: format!("invalid {FILE}: {}", error.trim_end()),
        hint: r#"write a line such as: services = ["npm start"]"#.to_owned(),
    })?;
    file.services.into_iter().map(Source::parse).collect()
}

impl Source {
    /// Reads a port, a URL or a command.
    pub(crate) fn parse(text: String) -> Result<Self, Failure> {
        let is_word = !text.contains(char::is_whitespace);
        let has_port = text.rsplit(':').next().is_some_and(|it| it.parse::<u16>().is_ok());
        if is_word && (has_port || text.contains("://")) {
            return Endpoint::parse(&text).map(Self::Running);
        }
        Ok(Self::Command(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_a_command_unless_it_is_an_address() {
        let parse = |text: &str| Source::parse(text.to_owned());
        for address in ["9080", "localhost:9080", "http://shop/api"] {
            assert!(matches!(parse(address), Ok(Source::Running(_))), "{address}");
        }
        for command in ["npm start", "./serve", "serve", "hypercorn app -b localhost:9080"] {
            assert!(matches!(parse(command), Ok(Source::Command(_))), "{command}");
        }
    }
}
