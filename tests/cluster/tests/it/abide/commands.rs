//! `abide test` and `abide dev` run the commands of the user, report their exits, and leave nothing behind.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use abide_test_cluster::{Process, beside_the_test, free_ports};

use super::WITHIN;

/// Notes its port in the file `ports`.
const SERVICE: &str = r#"echo $PORT >> ports; "$SERVICES""#;

/// `abide` in a folder, with its temporary files in `tmp`.
fn abide(folder: &Path, arguments: &[&str]) -> Command {
    fs::create_dir_all(folder.join("tmp")).unwrap();
    let mut command = Command::new(beside_the_test("abide"));
    command
        .args(arguments)
        .current_dir(folder)
        .env("TMPDIR", folder.join("tmp"))
        .env("XDG_STATE_HOME", folder.join("state"))
        .env("ABIDE", beside_the_test("abide"))
        .env("SERVICES", beside_the_test("conformance-services"))
        .stdin(Stdio::null());
    command
}

#[track_caller]
fn fails(command: &mut Command, code: i32, words: &str) {
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{stderr}");
    assert!(stderr.contains(words) && stderr.contains("hint: "), "{stderr}");
}

#[tokio::test]
async fn two_tests_run_at_once_and_clean_up_also_after_a_signal() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let test = |script: &str| {
        let script = format!("echo ${{ABIDE_ADMIN_URL##*:}} >> ports; {script}");
        abide(folder, &["test", "--service", SERVICE, "--", "sh", "-ec", &script])
    };
    let mut waiting = test("echo begun; sleep 600");
    let mut waiting = Process::start("abide test", &mut waiting, &folder.join("log")).unwrap();
    let has_begun = |line: &str| line.contains("begun").then_some(());
    waiting.wait_for_line("begun", has_begun).await;

    let output = test(r#""$ABIDE" call RustStore/a/add 2; exit 7"#).output().unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_eq!(output.stdout, b"2\n", "only the tests write to stdout");

    waiting.signal("INT");
    assert!(waiting.wait_for_exit(WITHIN).await);
    assert_eq!(fs::read_dir(folder.join("tmp")).unwrap().count(), 0);
    let ports = fs::read_to_string(folder.join("ports")).unwrap();
    assert_eq!(ports.lines().count(), 4);
    for port in ports.lines() {
        assert!(TcpStream::connect(format!("127.0.0.1:{port}")).is_err(), "{port}");
    }
}

#[test]
fn a_command_that_cannot_start_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let abide = |arguments: &[&str]| abide(folder.path(), arguments);
    let exits = ["test", "--service", "exit 3", "--", "true"];
    fails(&mut abide(&exits), 1, "`exit 3` exited with code 3");
    fails(&mut abide(&["test", "--repeat-steps", "--", "true"]), 2, "needs a service");
    fs::write(folder.path().join("abide-test.toml"), "service = 1").unwrap();
    fails(&mut abide(&["test", "--", "true"]), 2, "invalid abide-test.toml");

    let first = free_ports(4);
    let [service, ingress, admin, node] = [0, 1, 2, 3].map(|index| (first + index).to_string());
    let dev = |command: &[&str]| {
        let mut dev = abide(&["dev", &service, "--ingress-port", &ingress]);
        dev.args(["--admin-port", &admin, "--node-port", &node, "--"]);
        dev.args(command);
        dev
    };
    fails(&mut dev(&["sh", "-c", "exit 9"]), 1, "exited with code 9");
    fails(&mut dev(&["npm run dev"]), 1, "without quotes");
    let _other_project = TcpListener::bind(("127.0.0.1", first)).unwrap();
    fails(&mut dev(&["true"]), 1, &format!("port {service} is in use"));
    assert_eq!(fs::read_dir(folder.path().join("tmp")).unwrap().count(), 0);
}

/// As the daemon of Gradle does, a helper listens before the service.
#[tokio::test]
async fn a_test_keeps_waiting_for_a_service_behind_another_port() {
    let folder = tempfile::tempdir().unwrap();
    let service = format!(r#"PORT={} "$SERVICES" & until [ -e go ]; do sleep 0.1; done; "$SERVICES""#, free_ports(1));
    let mut test = abide(folder.path(), &["test", "--service", &service, "--", "echo", "tests have run"]);
    let mut test = Process::start("abide test", &mut test, &folder.path().join("log")).unwrap();
    test.wait_for_line("a warning", |line| line.contains("still waiting").then_some(())).await;
    fs::write(folder.path().join("go"), "").unwrap();
    test.wait_for_line("the tests", |line| line.contains("tests have run").then_some(())).await;
    assert!(test.wait_for_exit(WITHIN).await);
}

#[test]
fn other_users_cannot_read_the_data_of_a_test_but_its_commands_keep_their_umask() {
    let folder = tempfile::tempdir().unwrap();
    let report = "umask; ls -ld tmp/abide-dev-* tmp/abide-dev-*/*.log | cut -c 1-10";
    let mut test = Command::new("sh");
    test.args(["-c", r#"umask 000 && exec "$0" test -- sh -c "$1""#]).arg(beside_the_test("abide")).arg(report);
    test.current_dir(folder.path()).stdin(Stdio::null());
    fs::create_dir(folder.path().join("tmp")).unwrap();
    test.env("TMPDIR", folder.path().join("tmp")).env("XDG_STATE_HOME", folder.path().join("state"));
    let output = test.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "0000\ndrwxrwx---\n-rw-rw----\n", "{output:?}");
}

#[test]
fn a_registered_service_learns_on_which_address_to_listen() {
    let folder = tempfile::tempdir().unwrap();
    let port = free_ports(1).to_string();
    let mut run = abide(folder.path(), &["run", "--service", "shop", "--ip", "127.0.0.1", "--port", &port]);
    // The service never listens, so nothing is registered.
    run.args(["--", "sh", "-c", "echo $HOST"]).env("HOST", "laptop.invalid");
    let output = run.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "127.0.0.1\n", "{output:?}");
}
