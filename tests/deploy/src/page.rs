//! Reads the steps that a reader follows from a Markdown page. Start at [`Page::read`].
//!
//! ~~~text
//! ```console
//! $ abidectl status               a command; a backslash at the end continues it
//! NODE   NAME  ...                expected output; `...` matches anything
//! $ abidectl health  # exits 1    the expected exit code
//! ```
//! ~~~
//!
//! Comments before a block, which readers do not see, say how to follow it:
//!
//! ~~~text
//! <!-- needs: docker -->          its commands are checked but not run
//! <!-- language: python -->       only the readers who have chosen this language follow it
//! <!-- file: service.py -->       it is the content of this file, or as a `diff` a change of it
//! <!-- runs until Ctrl-C -->      its command keeps running in a terminal of its own
//! <!-- Ctrl-C -->                 without a block: the reader ends that command
//! ~~~

use std::fs;
use std::path::Path;

/// Requirements that tests do not fulfil.
const NEEDS: [&str; 8] = [
    "docker",
    "kubernetes",
    "helm",
    "root",
    "a build",
    "other machines",
    "the package registries",
    // For commands whose names or output are only examples.
    "a terminal",
];
/// Languages of blocks that the test would miss.
const SHELLS: [&str; 5] = ["sh", "bash", "shell", "zsh", "shell-session"];

/// The commands of one file.
#[derive(Debug)]
pub struct Page {
    /// The path relative to the root of the repository.
    pub name: String,
    /// The blocks in the order of the file.
    pub blocks: Vec<Block>,
}

/// A fenced block.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// A requirement that prevents the test from running the commands.
    pub needs: Option<String>,
    /// The language or framework to which the block belongs.
    pub language: Option<String>,
    /// What the reader does with it.
    pub action: Action,
    /// The commands.
    pub commands: Vec<Command>,
}

/// What a reader does with a block.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Action {
    /// Runs its commands.
    #[default]
    Run,
    /// Starts its command, and continues in another terminal when that has printed its output.
    Start,
    /// Ends the command that was started last.
    CtrlC,
    /// Writes a file.
    Save {
        /// Relative to the current folder.
        file: String,
        /// The content.
        text: String,
    },
    /// Replaces the lines of a file that `diff` marks with `-` by those that it marks with `+`.
    Edit {
        /// Relative to the current folder.
        file: String,
        /// The change.
        diff: String,
    },
}

/// A command.
#[derive(Debug, PartialEq, Eq)]
pub struct Command {
    /// The line number.
    pub line: usize,
    /// The command line.
    pub text: String,
    /// The expected output.
    pub output: Vec<String>,
    /// The expected exit code.
    pub exits: i32,
}

impl Page {
    /// Reads a file below the root.
    ///
    /// # Panics
    /// Panics with the line number if the file does not follow the format above.
    pub fn read(root: &Path, name: &str) -> Page {
        let text = fs::read_to_string(root.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        Page { name: name.to_owned(), blocks: parse(name, &text) }
    }

    /// All commands, run or not.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.blocks.iter().flat_map(|block| &block.commands)
    }
}

fn parse(name: &str, text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut next = Block::default();
    let mut lines = (1..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        let at = format!("{name}:{number}");
        // A block may be indented in a list.
        let bare = line.trim_start();
        let indent = &line[..line.len() - bare.len()];
        if let Some(syntax) = bare.strip_prefix("```") {
            assert!(!SHELLS.contains(&syntax), "{at}: write commands as ```console, with `$ ` before each command");
            let mut block = std::mem::take(&mut next);
            loop {
                let (number, line) = lines.next().unwrap_or_else(|| panic!("{at}: the block is not closed"));
                let line = line.strip_prefix(indent).unwrap_or(line);
                match &mut block.action {
                    _ if line == "```" => break,
                    Action::Save { text, .. } => text.extend([line, "\n"]),
                    _ if syntax == "console" => push_line(&mut block, number, line, &format!("{name}:{number}")),
                    _ => {}
                }
            }
            block.action = match block.action {
                Action::Save { file, text } if syntax == "diff" => Action::Edit { file, diff: text },
                Action::Run if syntax != "console" => continue,
                action => action,
            };
            blocks.push(block);
        } else if bare == "<!-- Ctrl-C -->" {
            blocks.push(Block { action: Action::CtrlC, ..Block::default() });
        } else if let Some(comment) = bare.strip_prefix("<!-- ").and_then(|rest| rest.strip_suffix(" -->")) {
            mark(&mut next, comment, &at);
        } else if !bare.is_empty() {
            assert_eq!(next, Block::default(), "{at}: put the comments directly before their block");
        }
    }
    blocks
}

/// Applies a comment to the block after it.
fn mark(block: &mut Block, comment: &str, at: &str) {
    match comment.split_once(": ") {
        Some(("needs", needs)) => {
            assert!(NEEDS.contains(&needs), "{at}: invalid requirement '{needs}': use one of {NEEDS:?}");
            block.needs = Some(needs.to_owned());
        }
        Some(("language", language)) => block.language = Some(language.to_owned()),
        Some(("file", file)) => block.action = Action::Save { file: file.to_owned(), text: String::new() },
        _ if comment == "runs until Ctrl-C" => block.action = Action::Start,
        _ => {}
    }
}

fn push_line(block: &mut Block, line: usize, text: &str, at: &str) {
    if let Some(continued) = block.commands.last_mut()
        && continued.text.ends_with('\\')
    {
        continued.text.pop();
        continued.text.push_str(text.trim_start());
        return;
    }
    if let Some(typed) = text.strip_prefix("$ ") {
        let (typed, exits) = match typed.split_once("# exits ") {
            Some((typed, code)) => {
                let code = code.trim().parse();
                (typed.trim(), code.unwrap_or_else(|_| panic!("{at}: invalid exit code")))
            }
            None => (typed, 0),
        };
        block.commands.push(Command { line, text: typed.to_owned(), output: Vec::new(), exits });
        return;
    }
    let command = block.commands.last_mut();
    let command = command.unwrap_or_else(|| panic!("{at}: output without a command: write `$ ` before a command"));
    command.output.push(text.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read_with_their_output_and_requirements() {
        let text = "\
1. Text.

   <!-- needs: docker -->
   ```console
   $ docker compose \\
       up
   ```
and
```toml
$ = 1
```
```console
$ abidectl health  # exits 1
error: ...
$ true
```
";
        let blocks = parse("page.md", text);
        let [first, second] = &blocks[..] else { panic!("{blocks:?}") };
        assert_eq!(first.needs.as_deref(), Some("docker"));
        assert_eq!(first.commands[0].text, "docker compose up");
        assert_eq!(second.needs, None);
        let [health, last] = &second.commands[..] else { panic!("{second:?}") };
        assert_eq!((health.text.as_str(), health.exits), ("abidectl health", 1));
        assert_eq!(health.output, ["error: ..."]);
        assert_eq!((last.text.as_str(), last.line), ("true", 15));
    }

    #[test]
    fn files_and_terminals_are_read() {
        let text = "<!-- language: go -->\n<!-- file: a -->\n```go\n x\n```\n<!-- file: a -->\n```diff\n-x\n```\n\
            <!-- runs until Ctrl-C -->\n```console\n$ serve\n```\n<!-- Ctrl-C -->\n";
        let read = Vec::from_iter(parse("page.md", text).into_iter().map(|block| (block.language, block.action)));
        let expected = [
            (Some("go".to_owned()), Action::Save { file: "a".to_owned(), text: " x\n".to_owned() }),
            (None, Action::Edit { file: "a".to_owned(), diff: "-x\n".to_owned() }),
            (None, Action::Start),
            (None, Action::CtrlC),
        ];
        assert_eq!(read, expected);
    }

    #[test]
    #[should_panic(expected = "as ```console")]
    fn a_block_in_another_shell_language_is_rejected() {
        parse("page.md", "```bash\nrm -rf /\n```\n");
    }

    #[test]
    #[should_panic(expected = "invalid requirement 'a miracle'")]
    fn an_unknown_requirement_is_rejected() {
        parse("page.md", "<!-- needs: a miracle -->\n```console\n$ true\n```\n");
    }
}
