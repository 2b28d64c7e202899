//! Headings in the list of commands, which clap cannot derive. Start at [`with_headings`].

use std::fmt::Write as _;

use clap::Command;

/// A heading, and the names of the commands below it.
pub type Heading = (&'static str, &'static [&'static str]);

/// Lists the commands of a program below headings. clap supports only one heading for all commands.
pub fn with_headings(program: Command, headings: &[Heading]) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let all = headings.iter().flat_map(|(_, names)| *names);
    let width = all.map(|name| name.len()).max().unwrap_or_default();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in headings {
        // Writing to a string does not fail.
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for name in *names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or_else(|| "Show help for a command".to_owned(), ToString::to_string);
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(text, "\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    // `abidectl help nodes list` is enough. Each group of commands would list its own `help` otherwise.
    program.help_template(text).mut_subcommands(|command| command.disable_help_subcommand(true))
}
