//! The headings in the list of commands. Start at [`command`].

use abide_terminal::{Heading, with_headings};
use clap::CommandFactory as _;

use super::Cli;

/// The headings of the list of commands.
pub(super) const GROUPS: [Heading; 5] = [
    ("Monitoring", &["status", "top", "sql", "health"]),
    ("Cluster management", &["provision", "nodes", "partitions", "config", "upgrade", "log-filter", "access"]),
    ("Data protection", &["snapshots", "backup", "recover"]),
    ("Internals", &["logs", "metadata", "metadata-server", "storage"]),
    ("Other commands", &["completions", "help"]),
];

/// The commands as the program uses them.
pub(crate) fn command() -> clap::Command {
    with_headings(Cli::command(), &GROUPS)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::path::Path;

    use abide_terminal::manual::{examples, leaves, mentions, visible, words};

    use super::*;

    /// The reference of all commands.
    const PAGE: &str = include_str!("../../../../docs/reference/abidectl.md");

    #[test]
    fn every_command_is_on_the_page() {
        command().debug_assert();
        let mut commands = leaves(&command());
        assert!(commands.len() > 30, "{commands:?}");
        commands.retain(|name| !mentions(PAGE, name));
        assert_eq!(commands, [""; 0]);
    }

    #[test]
    fn every_command_has_one_heading_in_the_order_of_its_declaration() {
        let command = command();
        let mut declared: Vec<&str> = visible(&command).map(clap::Command::get_name).collect();
        declared.push("help");
        let listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        assert_eq!(listed, declared);
    }

    #[test]
    fn examples_are_valid_commands() {
        let found = examples(&command(), "abidectl");
        assert!(found.len() > 10, "{found:?}");
        for example in found {
            let parsed = command().try_get_matches_from(words(&example));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }

    /// Adds the commands in backticks in the sources below `path`, except those in comments.
    fn advised(path: &Path, found: &mut Vec<String>) {
        if path.is_dir() && !path.ends_with("node_modules") {
            path.read_dir().unwrap().for_each(|entry| advised(&entry.unwrap().path(), found));
        } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "ts") {
            let text = std::fs::read_to_string(path).unwrap();
            let lines = text.lines().filter(|line| !line.trim().starts_with(['/', '*']));
            let quoted = lines.flat_map(|line| line.split('`').skip(1));
            let commands = quoted.filter(|text| text.starts_with("abidectl ") && !text.contains(" help "));
            found.extend(commands.map(|command| command.replace('\\', "")));
        }
    }

    /// Tells `<file` and `>file` from a `<placeholder>`.
    fn is_redirection(word: &str) -> bool {
        word.starts_with(['<', '>']) && !word.ends_with('>')
    }

    #[test]
    fn messages_advise_only_valid_commands() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut found = Vec::new();
        advised(&root.join("bin"), &mut found);
        advised(&root.join("crates"), &mut found);
        assert!(found.len() > 30, "{found:?}");
        found.retain(|line| {
            let mut example = "1";
            let fill = |word: String| {
                let filled = if word.contains('{') { example.to_owned() } else { word };
                example = match &*filled {
                    "--to" | "--at" | "--from" if line.contains(" backup ") => "/folder",
                    "--grant" => "viewer",
                    _ => "1",
                };
                filled
            };
            let arguments = words(line).into_iter().filter(|word| !is_redirection(word));
            command().try_get_matches_from(arguments.map(fill)).is_err()
        });
        assert_eq!(found, [""; 0]);
    }

    #[test]
    fn the_spellings_of_restatectl_work() {
        for line in [
            "abidectl logs find-tail 0,2",
            "abidectl metadata-server list-servers",
            "abidectl logs trim 0 -t 5",
            "abidectl provision -n 4",
        ] {
            let parsed = command().try_get_matches_from(words(line));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
    }
}
