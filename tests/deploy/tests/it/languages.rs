//! The templates for Go and Java in the hands of a team, which follows `docs/guide/languages.md`.
//!
//! The folders `go` and `java` have the team's files, which are copied over the template. Start at [`Team::start`].

mod deploys;
mod mistakes;

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::Process;
use abide_test_cluster::observe::{require, within};
use abide_test_deploy::Session;

use crate::repository::root;

/// Generous, because two virtual machines and a cluster share few cores.
const WAIT_MAX: Duration = Duration::from_secs(180);

/// A project of `abide init` and its cluster. Commands run in the folder of the project.
struct Team {
    session: Session,
    project: PathBuf,
}

impl Team {
    async fn start(language: &str, nodes: usize) -> Team {
        let session = Session::new(&root()).unwrap();
        let project = session.folder().join("shop");
        let team = Team { session, project };
        team.run(&format!("./cluster.sh start {nodes}")).await;
        team.run(&format!("abide init {language} shop && cd shop")).await;
        team
    }

    /// Copies a file from a folder beside this module into a folder of the project.
    fn add(&self, file: &str, folder: &str) {
        let source = root().join("tests/deploy/tests/it/languages").join(file);
        fs::copy(&source, self.project.join(folder).join(source.file_name().unwrap())).unwrap();
    }

    fn edit(&self, file: &str, old: &str, new: &str) {
        let path = self.project.join(file);
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains(old), "{file} has no '{old}'");
        fs::write(path, text.replace(old, new)).unwrap();
    }

    async fn run(&self, command: &str) {
        self.session.check(&[(command, 0, "")]).await;
    }

    /// Runs a command that must succeed, and returns its standard output.
    async fn output_of(&self, command: &str) -> String {
        let output = self.session.process("bash").args(["-c", command]).output().await.unwrap();
        assert!(output.status.success(), "{command}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Starts a program with `port` in the variable PORT, and waits until it listens there. All programs append to the
    /// file `log` of the project.
    async fn serve(&self, command: &str, port: u16) -> Process {
        let mut shell: Command = self.session.process("bash").into_std();
        shell.args(["-c", &format!("exec {command}")]).env("PORT", port.to_string());
        let process = Process::start(command, &mut shell, &self.project.join("log")).unwrap();
        let connect = async || require(TcpStream::connect(("127.0.0.1", port)).is_ok(), self.log());
        within(WAIT_MAX, "the process listens", connect).await;
        process
    }

    fn log(&self) -> String {
        fs::read_to_string(self.project.join("log")).unwrap()
    }
}

#[tokio::test]
async fn the_tests_of_the_templates_pass() {
    let session = Session::new(&root()).unwrap();
    let steps = [
        ("abide init go stock", 0, "  abide test -- go test -count=1 ./..."),
        ("(cd stock && abide test -- go test -count=1 -v ./...)", 0, "--- PASS: TestAGreeting..."),
        ("abide init java prices", 0, "  abide test -- mvn --quiet test"),
        ("(cd prices && abide test -- mvn test)", 0, "...Tests run: 1, Failures: 0, Errors: 0, Skipped: 0..."),
    ];
    session.check(&steps).await;
}

#[tokio::test]
async fn a_missing_toolchain_is_named() {
    let session = Session::new(&root()).unwrap();
    let steps = [
        ("(PATH=$ABIDE_BIN; abide init go stock)", 0, "warning: cannot find the program 'go'; install Go 1.27..."),
        ("(PATH=$ABIDE_BIN; abide init java prices)", 0, "...install a JDK 25...\n...install Maven..."),
    ];
    session.check(&steps).await;
}
