//! Runs commands in a folder with its own cluster. Start at [`Session::run`].

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use std::{env, io, iter};

use abide_test_cluster::{beside_the_test, free_ports};
use regex::{Captures, Regex};
use tempfile::TempDir;
use tokio::process::Child;

use crate::output::differs;
use crate::page::Command;

/// Files and folders of the repository that the folder links to.
const LINKED: [&str; 8] = ["cluster.sh", "scripts", "deploy", "docs", "examples", "helm", "k8s", "README.md"];
/// The number of consecutive ports of one kind, such as the ports of all ingresses.
const RANGE: u16 = 10;
/// The first port of each range in the pages: ingress, admin, node, services.
const DOCUMENTED: [u16; 4] = [8080, 9070, 9090, 9080];
/// The timeout of a command. Generous, because tests share few cores.
const COMMAND_WITHIN: Duration = Duration::from_secs(240);
/// How long the cluster may take to reach the documented state.
pub(crate) const TRUE_WITHIN: Duration = Duration::from_secs(180);

/// A folder with a cluster, for any number of pages.
pub struct Session {
    /// Stands for the clone. Pages create their projects beside it.
    folder: PathBuf,
    _parent: TempDir,
    /// The first port of each range in this session.
    ports: [u16; 4],
    /// Further variables of all commands.
    pub environment: Vec<(&'static str, String)>,
}

impl Session {
    /// Creates the folder. Starts nothing.
    ///
    /// # Errors
    /// Fails if the folder cannot be created.
    pub fn new(root: &Path) -> io::Result<Session> {
        let parent = tempfile::tempdir()?;
        let folder = parent.path().join("abide");
        fs::create_dir(&folder)?;
        for name in LINKED {
            symlink(root.join(name), folder.join(name))?;
        }
        let binaries = folder.join("bin");
        fs::create_dir(&binaries)?;
        for (program, variable) in [
            ("abide-server", "ABIDE_TEST_SERVER"),
            ("abidectl", "ABIDE_TEST_CTL"),
            ("abide", "ABIDE_TEST_CLI"),
            ("abide-example", "ABIDE_TEST_EXAMPLE"),
        ] {
            let path = env::var_os(variable).map(PathBuf::from);
            let path = path.unwrap_or_else(|| beside_the_test(program));
            symlink(path, binaries.join(program))?;
        }
        for program in ["abide-load", "abide-bench-endpoint"] {
            symlink(beside_the_test(program), binaries.join(program))?;
        }
        // Hides the progress of transfers and limits their time.
        fs::write(folder.join(".curlrc"), "silent\nshow-error\nmax-time = 120\n")?;
        let ports = DOCUMENTED.map(|_| free_ports(RANGE));
        Ok(Session { folder, _parent: parent, ports, environment: Vec::new() })
    }

    /// The folder that stands for the clone.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The folder in which the last command has ended, and the next one begins.
    pub(crate) fn current_folder(&self) -> PathBuf {
        fs::read_to_string(self.folder.join("current-folder")).map_or_else(|_| self.folder.clone(), PathBuf::from)
    }

    /// Runs a command and compares its output.
    ///
    /// Repeats a read-only command until the output is as documented, because the cluster may need a moment.
    ///
    /// # Errors
    /// Fails if the exit code or the output differs from the page.
    pub async fn run(&self, command: &Command) -> Result<(), String> {
        let deadline = Instant::now() + TRUE_WITHIN;
        loop {
            let (status, printed) = self.once(&command.text).await?;
            let problem = match differs(&command.output, &printed) {
                _ if status != Some(command.exits) => {
                    format!("it exited with {status:?} instead of {}", command.exits)
                }
                Some(line) => format!("it did not print\n    {line}"),
                None => return Ok(()),
            };
            let again = is_read_only(&command.text) && Instant::now() < deadline;
            if !again {
                return Err(format!("{problem}\nbut\n{printed}"));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Prepares a process with the folder, the programs and the ports of this session. It is killed when dropped.
    pub fn process(&self, program: &str) -> tokio::process::Command {
        let [ingress, admin, node, services] = self.ports;
        let path = env::var("PATH").unwrap_or_default();
        let mut process = tokio::process::Command::new(program);
        process
            .current_dir(self.current_folder())
            .env("PATH", format!("{}/bin:{path}", self.folder.display()))
            .env("ABIDE_BIN", self.folder.join("bin"))
            .env("ABIDE_INGRESS_BASE_PORT", ingress.to_string())
            .env("ABIDE_ADMIN_BASE_PORT", admin.to_string())
            .env("ABIDE_NODE_BASE_PORT", node.to_string())
            .env("ABIDE_SERVICES_PORT", services.to_string())
            .env("ABIDE_START_SECONDS", "180")
            .env("CARGO_HOME", self.folder.join("cargo"))
            .env("CURL_HOME", &self.folder)
            .env("TMPDIR", &self.folder)
            .env("XDG_STATE_HOME", self.folder.join("state"))
            .envs(self.environment.iter().cloned())
            .env_remove("ABIDECTL_ADDRESS")
            .env("ABIDE_ADMIN_URL", format!("http://localhost:{admin}"))
            .env("ABIDE_INGRESS_URL", format!("http://localhost:{ingress}"))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        process
    }

    /// Runs commands without a page. Each has its exit code and lines of its output.
    ///
    /// # Panics
    /// Panics if an exit code or an output differs.
    pub async fn check(&self, steps: &[(&str, i32, &str)]) {
        for (line, (text, exits, output)) in steps.iter().enumerate() {
            let command = Command {
                line,
                text: (*text).to_owned(),
                output: output.lines().map(str::to_owned).collect(),
                exits: *exits,
            };
            if let Err(problem) = self.run(&command).await {
                panic!("{text}\n{problem}");
            }
        }
    }

    /// Starts a command of a page, with its output in the file `log`.
    pub(crate) fn spawn(&self, text: &str, log: &Path) -> io::Result<Child> {
        let file = fs::File::create(log)?;
        let [ingress, admin, node, services] = self.ports;
        let dev =
            format!("PORT={services} exec abide dev --ingress-port {ingress} --admin-port {admin} --node-port {node}");
        // Keeps the variables and the folder for the next command, as in one shell.
        // Other processes of the session can read the current folder meanwhile, so its file is replaced at once.
        let script = format!(
            "set -aeuo pipefail\n[[ ! -f '{0}' ]] || source '{0}'\n{1}\ndeclare -px >'{0}'\n\
             printf %s \"$PWD\" >'{2}'.$$\nmv '{2}'.$$ '{2}'\n",
            self.variables().display(),
            self.with_ports(text, Way::Here).replace("abide dev", &dev),
            self.folder.join("current-folder").display(),
        );
        self.process("bash").args(["-c", &script]).stdout(file.try_clone()?).stderr(file).spawn()
    }

    async fn once(&self, text: &str) -> Result<(Option<i32>, String), String> {
        let log = self.folder.join("output");
        let mut child = self.spawn(text, &log).map_err(|error| error.to_string())?;
        let ended = tokio::time::timeout(COMMAND_WITHIN, child.wait()).await;
        let printed = fs::read(&log).map_err(|error| error.to_string())?;
        let printed = self.with_ports(&String::from_utf8_lossy(&printed), Way::Back);
        match ended {
            Ok(Ok(status)) => Ok((status.code(), printed)),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("it timed out after {COMMAND_WITHIN:?}:\n{printed}")),
        }
    }

    pub(crate) fn variables(&self) -> PathBuf {
        self.folder.join("variables")
    }

    /// Replaces the documented ports with those of this session, or the other way round.
    pub(crate) fn with_ports(&self, text: &str, way: Way) -> String {
        let pattern = Regex::new(r"(localhost|127\.0\.0\.1):([0-9]{4,5})").expect("the pattern is valid");
        let replaced = pattern.replace_all(text, |found: &Captures<'_>| {
            let port = found[2].parse().unwrap_or(0);
            let ranges = iter::zip(DOCUMENTED, self.ports).map(|(documented, here)| match way {
                Way::Here => (documented, here),
                Way::Back => (here, documented),
            });
            let moved = ranges
                .filter(|(from, _)| (*from..from.saturating_add(RANGE)).contains(&port))
                .map(|(from, to)| to + (port - from))
                .next();
            format!("{}:{}", &found[1], moved.unwrap_or(port))
        });
        replaced.into_owned()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let state = self.folder.join(".cluster");
        if std::thread::panicking() {
            for node in 1..=3 {
                let log = fs::read_to_string(state.join(format!("logs/node{node}.log")));
                let log = log.unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let from = lines.len().saturating_sub(40);
                eprintln!("--- last lines of node{node}\n{}", lines[from..].join("\n"));
            }
        }
        if state.exists() {
            // An error cannot be reported here, and the folder is removed anyway.
            let _ = std::process::Command::new(self.folder.join("cluster.sh"))
                .args(["clean", "--yes"])
                .env("XDG_STATE_HOME", self.folder.join("state"))
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
        }
    }
}

pub(crate) enum Way {
    Here,
    Back,
}

/// Whether a command is read-only, so that it can be repeated.
fn is_read_only(text: &str) -> bool {
    const READ_ONLY: [&str; 12] =
        ["status", "list", "describe", "get", "health", "locate", "tail", "sql", "show", "stats", "why", "incidents"];
    let mut words = text.split_whitespace();
    match words.next() {
        Some("abidectl" | "abide" | "./cluster.sh") => words.any(|word| READ_ONLY.contains(&word)),
        Some("curl") => !["--data", "--request"].iter().any(|flag| text.contains(flag)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_commands_are_recognized() {
        assert!(is_read_only("abidectl --address http://localhost:9091 nodes list"));
        assert!(is_read_only("curl localhost:8080/restate/health"));
        assert!(is_read_only("./cluster.sh status"));
        for text in [
            "./cluster.sh kill node2",
            "abidectl provision --yes",
            "curl localhost:8080/Greeter/greet --data '\"Ada\"'",
        ] {
            assert!(!is_read_only(text), "{text}");
        }
    }
}
