//! Follows a page from top to bottom, as a reader would. Start at [`Session::follow`].

use std::fs;
use std::time::{Duration, Instant};

use tokio::process::Child;

use crate::output::differs;
use crate::page::{Action, Command, Page};
use crate::session::{Session, TRUE_WITHIN, Way};

impl Session {
    /// Follows a page in all its languages. It begins in the folder in which the previous page has ended, but without
    /// its variables. Returns how many commands ran.
    ///
    /// # Panics
    /// Panics with the line number if an exit code or an output differs from the page.
    pub async fn follow(&self, page: &Page) -> usize {
        self.follow_in(None, page).await
    }

    /// Like [`Self::follow`], but leaves out the blocks of other languages.
    pub async fn follow_in(&self, language: Option<&str>, page: &Page) -> usize {
        let _ = fs::remove_file(self.variables());
        let name = &page.name;
        let mut run = 0;
        let mut terminal = None;
        for block in &page.blocks {
            if block.needs.is_some() || language.zip(block.language.as_deref()).is_some_and(|(ours, its)| ours != its) {
                continue;
            }
            for command in &block.commands {
                let Command { line, text, .. } = command;
                println!("{name}:{line}: {text}");
                let result = match block.action {
                    Action::Start => self.start(command).await.map(|child| terminal = Some(child)),
                    _ => self.run(command).await,
                };
                if let Err(problem) = result {
                    println!("--- the first terminal\n{}", self.terminal_output());
                    panic!("{name}:{line}: {text}\n{problem}");
                }
                run += 1;
            }
            match &block.action {
                Action::Run | Action::Start => {}
                Action::CtrlC => interrupt(terminal.take().expect("a command runs until Ctrl-C")).await,
                Action::Save { file, text } => self.save(file, &self.with_ports(text, Way::Here)),
                Action::Edit { file, diff } => self.edit(file, diff),
            }
        }
        assert!(terminal.is_none(), "{name} leaves a command running");
        run
    }

    /// Starts a command, and waits until it has printed what the page shows.
    async fn start(&self, command: &Command) -> Result<Child, String> {
        let child = self.spawn(&command.text, &self.folder().join("terminal"));
        let mut child = child.map_err(|error| error.to_string())?;
        let deadline = Instant::now() + TRUE_WITHIN;
        while let Some(line) = differs(&command.output, &self.terminal_output()) {
            if !matches!(child.try_wait(), Ok(None)) || deadline < Instant::now() {
                return Err(format!("it did not print\n    {line}"));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(child)
    }

    fn terminal_output(&self) -> String {
        self.with_ports(&fs::read_to_string(self.folder().join("terminal")).unwrap_or_default(), Way::Back)
    }

    fn save(&self, file: &str, text: &str) {
        let path = self.current_folder().join(file);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        created.and_then(|()| fs::write(&path, text)).expect("write the file");
    }

    fn edit(&self, file: &str, diff: &str) {
        let [removed, added] =
            ['-', '+'].map(|sign| Vec::from_iter(diff.lines().filter_map(|line| line.strip_prefix(sign))).join("\n"));
        let text = fs::read_to_string(self.current_folder().join(file)).expect("read the file");
        assert_eq!(text.matches(&removed).count(), 1, "{file} must contain this once: {removed}");
        self.save(file, &text.replace(&removed, &added));
    }
}

async fn interrupt(mut child: Child) {
    let id = child.id().expect("the command is still running");
    tokio::process::Command::new("kill").args(["-INT", &id.to_string()]).status().await.expect("run kill");
    let ended = tokio::time::timeout(TRUE_WITHIN, child.wait()).await;
    assert!(matches!(ended, Ok(Ok(status)) if status.success()), "after Ctrl-C: {ended:?}");
}
