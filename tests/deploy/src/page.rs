//! Reads commands from a Markdown page. Start at [`Page::read`].
//!
//! ~~~text
//! <!-- needs: docker -->          the next block is checked but not run
//! ```console
//! $ abidectl status               a command; a backslash at the end continues it
//! NODE   NAME  ...                expected output; `...` matches anything
//! $ abidectl health  # exits 1    the expected exit code
//! ```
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
    // For commands that run until Ctrl-C, or whose output is an example.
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
#[derive(Debug)]
pub struct Block {
    /// A requirement that prevents the test from running the commands.
    pub needs: Option<String>,
    /// The commands.
    pub commands: Vec<Command>,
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
    let mut needs = None;
    let mut open: Option<Option<Block>> = None;
    let mut indent = "";
    for (index, line) in text.lines().enumerate() {
        let at = format!("{name}:{}", index + 1);
        // A block may be indented in a list.
        let bare = line.trim_start();
        let fence = bare.strip_prefix("```");
        match (&mut open, fence) {
            (None, Some(language)) => {
                assert!(
                    !SHELLS.contains(&language),
                    "{at}: write commands as ```console, with `$ ` before each command"
                );
                indent = &line[..line.len() - bare.len()];
                open = Some((language == "console").then(|| Block { needs: needs.take(), commands: Vec::new() }));
            }
            (None, None) => {
                if let Some(marker) = bare.strip_prefix("<!-- needs: ") {
                    let marker = marker.trim_end_matches(" -->");
                    assert!(NEEDS.contains(&marker), "{at}: invalid requirement '{marker}': use one of {NEEDS:?}");
                    needs = Some(marker.to_owned());
                } else if !bare.is_empty() {
                    needs = None;
                }
            }
            (Some(block), Some("")) => {
                blocks.extend(block.take());
                open = None;
            }
            (Some(Some(block)), _) => {
                let text = line.strip_prefix(indent).unwrap_or(line);
                push_line(block, index + 1, text, &at);
            }
            (Some(None), _) => {}
        }
    }
    assert!(open.is_none(), "{name}: the last block is not closed");
    blocks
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
