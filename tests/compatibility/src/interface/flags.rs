//! Lists the commands and flags of the programs from their help. Each command is a section.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;

use super::list::List;
use crate::release::Programs;

const PROGRAMS: [&str; 4] = ["abide-server", "abidectl", "abide", "abide-example"];
/// Begins the heading above the names of the global options.
const GLOBAL_NAMES: &str = "Global options (see";

/// All commands that the help shows, also under their aliases.
pub(super) async fn list(programs: &Programs) -> List {
    let mut list = List::default();
    let present = PROGRAMS.iter().filter(|name| programs.path(name).exists());
    let mut commands: Vec<String> = present.map(|name| (*name).to_owned()).collect();
    while let Some(command) = commands.pop() {
        let help = help(programs, &command).await.expect("a listed command has a help");
        for entry in entries(&help) {
            list.add(&command, entry);
        }
        commands.extend(subcommands(&help).map(|name| format!("{command} {name}")));
    }
    list
}

/// The commands of `released`. A former name of a command or flag counts although the help no longer shows it.
pub(super) async fn list_like(programs: &Programs, released: &List) -> List {
    let mut list = List::default();
    let mut helps_of_programs = BTreeMap::new();
    for (command, expected) in released.sections() {
        let Some(text) = help(programs, command).await else {
            continue;
        };
        // A program comes before its commands.
        let program = command.split(' ').next().unwrap_or_default();
        let of_program = helps_of_programs.entry(program).or_insert_with(|| text.clone());
        let mut shown = entries(&with_global_options(&text, of_program));
        let hidden: Vec<String> = expected.difference(&shown).cloned().collect();
        for entry in hidden.into_iter().filter(|entry| entry.starts_with('-')) {
            if knows_flag(programs, command, &entry).await {
                shown.insert(entry);
            }
        }
        for entry in shown {
            list.add(command, entry);
        }
    }
    list
}

/// The help of a command only names the global options. Adds their descriptions from the help of the program.
fn with_global_options(help: &str, of_program: &str) -> String {
    let Some((own, rest)) = help.split_once(GLOBAL_NAMES) else {
        return help.to_owned();
    };
    let names: Vec<_> = rest.lines().nth(1).unwrap_or_default().trim().split(", ").collect();
    let mut lines = vec![own];
    let mut is_named = false;
    for line in of_program.lines() {
        if line.starts_with("  -") || line.starts_with("      --") {
            is_named = line.split_whitespace().take(2).any(|word| names.contains(&word));
        }
        if is_named {
            lines.push(line);
        }
    }
    lines.join("\n")
}

/// The parser reports an unknown flag or value before it reaches `--help`.
async fn knows_flag(programs: &Programs, command: &str, entry: &str) -> bool {
    let output = run_with_help(programs, &format!("{command} {entry}")).await;
    output.status.success() || String::from_utf8_lossy(&output.stderr).contains("invalid value 'VALUE'")
}

async fn help(programs: &Programs, command: &str) -> Option<String> {
    let output = run_with_help(programs, command).await;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

async fn run_with_help(programs: &Programs, command: &str) -> Output {
    let words: Vec<&str> = command.split(' ').chain(["--help"]).collect();
    programs.run(None, words[0], &words[1..]).await
}

/// The flags as `--flag` or `--flag VALUE`, each of their possible values, and their environment variables.
fn entries(help: &str) -> BTreeSet<String> {
    let mut entries = BTreeSet::new();
    let mut flag = None;
    for line in help.lines().take_while(|line| !line.starts_with(GLOBAL_NAMES)) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if (1..=6).contains(&indent) && text.starts_with('-') {
            let usage = text.split("  ").next().unwrap_or_default();
            let value = if usage.contains(" <") { " VALUE" } else { "" };
            let names = usage.split([' ', ',', '[', '.']).filter(|word| word.starts_with('-'));
            for name in names {
                entries.insert(format!("{name}{value}"));
                flag = Some(name);
            }
        } else if indent == 0 && !text.is_empty() {
            flag = None;
        }
        let Some(flag) = flag else { continue };
        let described = text.strip_prefix("- ").and_then(|rest| rest.split(':').next());
        let values = note(text, "possible values: ").chain(described);
        entries.extend(values.map(|value| format!("{flag} {value}")));
        let variables = note(text, "env: ").filter_map(|note| note.split('=').next());
        entries.extend(variables.take(1).map(|name| format!("${name}")));
    }
    entries
}

/// The names and aliases of the commands, which are indented below headings other than those of arguments and options.
fn subcommands(help: &str) -> impl Iterator<Item = &str> {
    let mut heading = "";
    let lines = help.lines().filter_map(move |line| {
        if !line.is_empty() && !line.starts_with(' ') {
            heading = line;
        }
        let is_list = heading.ends_with(':') && !heading.starts_with("Example");
        let (name, description) = line.strip_prefix("  ").filter(|_| is_list)?.split_once("  ")?;
        let is_name = name.starts_with(char::is_lowercase) && !name.contains(' ') && name != "help";
        is_name.then_some((name, description))
    });
    lines.flat_map(|(name, text)| note(text, "aliases: ").chain(note(text, "alias: ")).chain([name]))
}

/// The items of a note such as `[aliases: a, b]`.
fn note<'a>(text: &'a str, label: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let rest = text.split_once(&format!("[{label}")).map(|(_, rest)| rest);
    rest.and_then(|rest| rest.split(']').next()).into_iter().flat_map(|items| items.split(", "))
}
