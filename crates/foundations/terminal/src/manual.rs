//! Compares the commands of a tool with its help and its page in the manual. The tests of both tools use this.

use clap::Command;

/// The full names of the visible commands without subcommands, such as `nodes drain`.
pub fn leaves(command: &Command) -> Vec<String> {
    let names = visible(command).flat_map(|sub| {
        let name = sub.get_name();
        if !sub.has_subcommands() {
            return vec![name.to_owned()];
        }
        leaves(sub).iter().map(|leaf| format!("{name} {leaf}")).collect()
    });
    names.collect()
}

/// Whether a page has the name of a command in backticks, with or without arguments.
pub fn mentions(page: &str, name: &str) -> bool {
    page.contains(&format!("`{name}`")) || page.contains(&format!("`{name} "))
}

/// The examples in the help of all visible commands, without their redirections.
pub fn examples(command: &Command, program: &str) -> Vec<String> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let lines = text.lines().filter(|line| line.starts_with(&format!("  {program} ")));
    let own = lines.filter_map(|line| line.split(" > ").next()).map(str::to_owned);
    own.chain(visible(command).flat_map(|sub| examples(sub, program))).collect()
}

/// Splits a line into arguments, as a shell does.
///
/// # Panics
/// A quote is not closed.
pub fn words(line: &str) -> Vec<String> {
    shlex::split(line).unwrap_or_else(|| panic!("a quote is not closed: {line}"))
}

/// The subcommands that the help lists.
pub fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|sub| !sub.is_hide_set())
}
