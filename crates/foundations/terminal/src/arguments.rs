//! Parses a command line, and helps with a command that lacks its group. Start at [`arguments`].

use abide_types::credentials::{masked_address, masked_text};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command, Error};

/// Parses the arguments of this process, or exits with a message.
pub fn arguments(program: Command) -> ArgMatches {
    let program = hide_credentials(program);
    let parse = |program: Command| program.try_get_matches_from(std::env::args_os());
    let parsed = parse(program.clone()).or_else(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            parse(with_short_help(program.clone()))
        }
        // To clap, `-1.5e-3` is several short options.
        ErrorKind::UnknownArgument if has_negative_number() => parse(with_hyphen_values(program.clone())),
        _ => Err(error),
    });
    parsed.unwrap_or_else(|error| exit_with(&with_groups(error, &program)))
}

fn has_negative_number() -> bool {
    let is_negative = |text: &str| text.starts_with('-') && serde_json::from_str::<serde_json::Number>(text).is_ok();
    std::env::args_os().any(|argument| argument.to_str().is_some_and(is_negative))
}

/// Lets each argument that can be a negative number begin with a hyphen.
fn with_hyphen_values(command: Command) -> Command {
    let allow =
        |option: Arg| if option.is_allow_negative_numbers_set() { option.allow_hyphen_values(true) } else { option };
    command.mut_args(allow).mut_subcommands(with_hyphen_values)
}

/// Parses an SQL query from a file, which can begin with a byte order mark or a comment.
///
/// # Errors
/// A comment without a further line is rather a mistyped option.
pub fn query(text: &str) -> Result<String, String> {
    if text.starts_with('-') && !text.contains('\n') {
        return Err("this is neither an option nor a query".to_owned());
    }
    abide_input::text::decode(text.as_bytes()).map(String::from).map_err(|error| error.to_string())
}

/// Prints the help or the error of a parser, and exits. An error does not repeat the credentials in an argument.
pub fn exit_with(error: &Error) -> ! {
    match without_credentials(error) {
        Some(message) => {
            crate::note_line(message.trim_end());
            std::process::exit(error.exit_code())
        }
        None => error.exit(),
    }
}

/// The masked message of an error. `None` if it has no credentials.
fn without_credentials(error: &Error) -> Option<String> {
    let message = error.to_string();
    let mut masked = message.clone();
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        // Without a colon, an argument with an `@` is more likely a name than an address.
        if let Some(ContextValue::String(argument)) = error.get(kind)
            && argument.contains(':')
        {
            masked = masked.replace(argument, &masked_address(argument));
        }
    }
    let masked = masked_text(&masked).into_owned();
    (error.use_stderr() && masked != message).then_some(masked)
}

/// The help shows the values of environment variables. Leaves out those with credentials.
fn hide_credentials(command: Command) -> Command {
    let has_credentials = |option: &Arg| {
        let value = option.get_env().and_then(|name| std::env::var(name).ok());
        value.is_some_and(|value| masked_address(&value) != value)
    };
    command
        .mut_args(|option| if has_credentials(&option) { option.hide_env_values(true) } else { option })
        .mut_subcommands(hide_credentials)
}

/// Lets the help of each command only name the global options. Their descriptions would be most of its text.
fn with_short_help(mut program: Command) -> Command {
    // Copies the global options into all commands.
    program.build();
    let globals = program.get_arguments().filter(|option| option.is_global_set() && !option.is_hide_set());
    let names: Vec<String> = globals.filter_map(Arg::get_long).map(str::to_owned).collect();
    let note = format!("Global options (see `{} --help`):\n  --{}", program.get_name(), names.join(", --"));
    program.mut_subcommands(|command| hide_options(command, &names, &note))
}

fn hide_options(command: Command, names: &[String], note: &str) -> Command {
    let is_named = |option: &Arg| option.is_global_set() && names.iter().any(|name| option.get_long() == Some(name));
    let end = match command.get_after_help() {
        Some(examples) => format!("{note}\n\n{examples}"),
        None => note.to_owned(),
    };
    command
        .after_help(end)
        .mut_args(|option| if is_named(&option) { option.hide(true) } else { option })
        .mut_subcommands(|command| hide_options(command, names, note))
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

    #[test]
    fn only_the_help_of_the_program_describes_global_options() {
        let get = Command::new("get").after_help("Examples").arg(Arg::new("limit").long("limit").help("Show few"));
        let admin = Arg::new("admin").long("admin").help("Connect there").global(true);
        let program =
            with_short_help(Command::new("abide").arg(admin).subcommand(Command::new("state").subcommand(get)));
        let help = |line: &str| program.clone().try_get_matches_from(line.split(' ')).unwrap_err().to_string();
        assert!(help("abide --help").contains("Connect there"));
        for line in ["abide state get --admin x --help", "abide help state get"] {
            let help = help(line);
            assert!(help.contains("Show few") && !help.contains("Connect there"), "{help}");
            assert!(help.ends_with("(see `abide --help`):\n  --admin\n\nExamples\n"), "{help}");
        }
    }
}
