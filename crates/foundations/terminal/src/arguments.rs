//! Parses a command line, and helps with a command that lacks its group. Start at [`arguments`].

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, Command, Error};

/// Parses the arguments of this process, or exits with a message.
pub fn arguments(mut program: Command) -> ArgMatches {
    let parsed = program.try_get_matches_from_mut(std::env::args_os());
    parsed.unwrap_or_else(|error| with_groups(error, &program).exit())
}

/// Suggests `invocations why` for `why`. Clap compares only the commands of one level.
fn with_groups(mut error: Error, program: &Command) -> Error {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let groups = program.get_subcommands();
    let commands: Vec<String> = groups
        .filter(|group| group.get_name() != "help" && group.find_subcommand(word).is_some())
        .map(|group| format!("{} {} {word}", program.get_name(), group.get_name()))
        .collect();
    if !commands.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(commands));
    }
    error
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_command_without_its_group_gets_a_tip() {
        let group = |name, command| Command::new(name).subcommand(Command::new(command));
        let groups = [group("invocations", "why"), group("state", "get")];
        let program = Command::new("abide").subcommands(groups);
        let message = |word| {
            let error = program.clone().try_get_matches_from(["abide", word]);
            with_groups(error.unwrap_err(), &program).to_string()
        };
        assert!(message("why").contains("exists: 'abide invocations why'"));
        assert!(message("stat").contains("exists: 'state'"));
    }
}
