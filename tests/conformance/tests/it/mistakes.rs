//! `abide test`, `abide dev` and `abide call` find the mistakes in the services `mistakes.js` and `mistakes.py`, and
//! the templates of `abide init` pass their tests.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use abide_test_cluster::{Process, beside_the_test, free_ports, node};

/// How long a line may take to appear. Generous, because tests share few cores.
const WITHIN: Duration = Duration::from_secs(60);

/// The folder of some services, and the shell command that starts them.
struct Project {
    folder: PathBuf,
    service: String,
}

fn project(language: &str, service: String) -> Project {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("services");
    let folder = folder.join(language);
    Project { folder, service }
}

fn typescript() -> Project {
    project("typescript", format!("exec '{}' mistakes.js", node().display()))
}

fn python() -> Project {
    let service = "exec .venv/bin/python -m hypercorn --bind 127.0.0.1:$PORT mistakes:app";
    project("python", service.to_owned())
}

/// `abide` in a folder. Scripts find it in `$ABIDE`.
fn abide(folder: &Path) -> Command {
    let program = beside_the_test("abide");
    let mut command = Command::new(&program);
    command.current_dir(folder).stdin(Stdio::null());
    command.env("XDG_STATE_HOME", env!("CARGO_TARGET_TMPDIR"));
    command.env("ABIDE", program).env_remove("CARGO_TARGET_DIR");
    command
}

/// Checks the exit code of a command, and that its output has all `words`.
#[track_caller]
fn check(command: &mut Command, code: i32, words: &[&str]) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert_eq!(output.status.code(), Some(code), "{command:?}: {text}");
    for word in words {
        assert!(text.contains(word), "{command:?}: no '{word}' in {text}");
    }
}

fn tests_find_mistakes(project: &Project) {
    let test = |options: &[&str], script: &str| {
        let mut command = abide(&project.folder);
        command.args(["test", "--service", &project.service]);
        command.args(options).args(["--", "sh", "-ec", script]);
        command
    };
    let charges_once = |handler: &str| {
        format!(r#"n=$("$ABIDE" call Shop/{handler} '"ada"'); echo "$n charges"; [ $n = 1 ] || exit 7"#)
    };
    // The fault fails the run even if the test ignores it.
    let unstable = r#""$ABIDE" call Shop/unstable || true"#;
    let both = format!("{unstable}; {}", charges_once("charge"));
    check(&mut test(&[], &both), 0, &["1 charges"]);
    let found = ["Shop/unstable is not deterministic", "draw 0."];
    check(&mut test(&["--replay"], &both), 1, &[found[0], found[1], "1 charges"]);

    let repeat = ["--repeat-steps"];
    check(&mut test(&repeat, &charges_once("charge")), 7, &["2 charges"]);
    check(&mut test(&repeat, &charges_once("chargeOnce")), 0, &["1 charges"]);

    let nap = r#""$ABIDE" call Shop/nap"#;
    check(&mut test(&["--skip-sleeps"], nap), 0, &["awake"]);
    let stuck = r#"! "$ABIDE" call Shop/broken; ! "$ABIDE" call Acct/ada/total"#;
    check(&mut test(&[], stuck), 1, &["out of stock", "a deadlock"]);
}

/// Waits until the output has a line with all `words`.
async fn line(process: &mut Process, words: &[&str]) {
    let find = |line: &str| words.iter().all(|word| line.contains(word)).then_some(());
    process.wait_for_line(&format!("{words:?}"), find).await;
}

async fn dev_and_call_explain_mistakes(project: &Project) {
    let logs = tempfile::tempdir().unwrap();
    let first = free_ports(4);
    let [service, ingress, admin, node] = [0, 1, 2, 3].map(|index| (first + index).to_string());
    let start = |name: &str, command: &mut Command| Process::start(name, command, &logs.path().join(name)).unwrap();
    let mut command = abide(&project.folder);
    command.args(["dev", &service, "--ingress-port", &ingress]);
    command.args(["--admin-port", &admin, "--node-port", &node]);
    let script = format!("echo $$ > '{}/pid'; {}", logs.path().display(), project.service);
    let mut dev = start("dev", command.args(["--", "sh", "-c", &script]));
    line(&mut dev, &["Shop: "]).await;
    let call = |target: &str| {
        let mut command = abide(&project.folder);
        command.args(["call", target, "--ingress", &ingress, "--admin", &admin]);
        command
    };

    check(&mut call("Acct/get"), 1, &["Acct needs a key", "Acct/KEY/get"]);
    check(&mut call("shop/nap"), 1, &["did you mean Shop?"]);
    check(call("Shop/chargeOnce").arg(r#""ada""#), 0, &["1"]);
    check(&mut call("Shop/unstable"), 0, &["1"]);
    line(&mut dev, &["Shop/unstable is not deterministic", "'draw 0."]).await;
    let output = dev.output();
    assert!(output.contains("replaying Shop/chargeOnce"));
    assert!(!output.contains("chargeOnce is not deterministic") && !output.contains("(571)"));
    for (target, words) in [("Shop/broken", "out of stock"), ("Acct/ada/total", "a deadlock")] {
        let mut waiting = start(words, &mut call(target));
        line(&mut waiting, &["waiting for inv_", words]).await;
        line(&mut dev, &[target, words]).await;
    }

    let pid = std::fs::read_to_string(logs.path().join("pid")).unwrap();
    check(Command::new("kill").args(["-9", pid.trim()]), 0, &[]);
    line(&mut dev, &["exited with code 137"]).await;
    line(&mut dev, &["connected to the service", "again"]).await;
    dev.signal("TERM");
    assert!(dev.wait_for_exit(WITHIN).await);
}

/// Installs the SDK, as a user would.
fn template_passes_its_test(language: &str, test: &str, passed: &str) {
    let folder = tempfile::tempdir().unwrap();
    let advice = format!("abide test -- {test}");
    check(abide(folder.path()).args(["init", language]), 0, &[&advice]);
    let mut command = abide(folder.path());
    command.args(["test", "--repeat-steps", "--"]);
    check(command.args(test.split(' ')), 0, &[passed]);
}

#[test]
fn tests_find_mistakes_in_typescript() {
    tests_find_mistakes(&typescript());
}

/// Runs a script under `abide test`, and returns all output.
fn output_of_test(options: &[&str], script: &str, code: i32) -> String {
    let Project { folder, service } = typescript();
    let mut command = abide(&folder);
    command.args(["test", "--service", &service]).args(options);
    let output = command.args(["--", "timeout", "100", "sh", "-ec", script]).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[test]
fn tests_name_a_step_without_await_and_a_native_combinator() {
    let text = output_of_test(&[], r#""$ABIDE" call Shop/forgetful"#, 0);
    assert!(
        text.contains("warning: Shop/forgetful has ended without waiting for the step 'send the receipt'\n"),
        "{text}"
    );
    let text = output_of_test(&[], r#""$ABIDE" call Shop/parallel || true"#, 1);
    assert!(text.contains("RestatePromise.all"), "{text}");
}

#[test]
fn a_wait_shows_its_timeout_and_logs_appear_only_after_a_failure_or_on_request() {
    let script = r#"id=$("$ABIDE" call Shop/approve --send); until "$ABIDE" invocations why $id | grep 'times out'; do sleep 0.1; done"#;
    let log = "asking for an approval";
    let text = output_of_test(&[], script, 0);
    assert!(text.contains(", or times out in 1d 23h.") && !text.contains(log), "{text}");
    assert!(output_of_test(&["--logs"], script, 0).contains(log));
    assert!(output_of_test(&[], &format!("{script}; exit 3"), 3).contains(log));
}

#[test]
fn handlers_below_a_path_are_tested_if_the_path_is_named() {
    let Project { folder, service } = typescript();
    let test = |options: &[&str], code: i32, words: &str| {
        let mut command = abide(&folder);
        command.env("MOUNT_PATH", "/api/restate").args(["test", "--service", &service]).args(options);
        check(command.args(["--", "sh", "-ec", r#"echo "$("$ABIDE" call Shop/charge 1) charges""#]), code, &[words]);
    };
    test(&[], 1, "`--path`");
    test(&["--path", "/api/restate"], 0, "1 charges");
    test(&["--path", "api/restate/", "--repeat-steps"], 0, "2 charges");
}

#[test]
fn a_sleep_that_is_awaited_as_well_is_no_timeout() {
    let script = r#"id=$("$ABIDE" call Shop/coolOff --send); until "$ABIDE" invocations why $id | grep 'the awakeable'; do sleep 0.1; done"#;
    let text = output_of_test(&[], script, 0);
    assert!(!text.contains("times out"), "{text}");
}

/// The handler would continue after the inactivity timeout, which this test makes longer than its own.
#[test]
fn native_gather_completes_in_python() {
    let Project { folder, service } = python();
    let script = r#"for call in 1 2 3 4 5; do timeout 60 "$ABIDE" call Shop/both; done"#;
    let mut command = abide(&folder);
    command.env("ABIDE_WORKER__INVOKER__INACTIVITY_TIMEOUT", "1h");
    check(command.args(["test", "--service", &service, "--", "sh", "-ec", script]), 0, &["[1, 2]"]);
}

#[test]
fn a_backfill_tells_its_run_the_month_and_a_schedule_shows_its_final_run() {
    let script = r#"until "$ABIDE" schedules set bill Shop/month --cron @monthly --end 2127-11-30; do sleep 0.1; done
        "$ABIDE" schedules set short Shop/month --cron @monthly --start 2126-01-01 --end 2127-11-30 --max-runs 2 | grep 'final run: .* 2126-02-01'
        "$ABIDE" schedules backfill bill --from 2026-10-01 --until 2026-10-02
        until id=$("$ABIDE" invocations list | grep succeeded | grep -o 'inv_[^ ]*'); do sleep 0.1; done
        "$ABIDE" invocations show $id"#;
    let text = output_of_test(&[], script, 0);
    assert!(text.contains("Sat 2127-11-01 00:00:00 UTC") && text.contains(r#""2026-10-01T00:00:00Z""#), "{text}");
}

#[test]
fn a_service_without_http_2_can_be_registered() {
    let port = free_ports(1);
    let server = format!(
        "import * as restate from '@restatedev/restate-sdk'; import http from 'node:http'; \
         const services = [restate.service({{ name: 'Old', handlers: {{ greet: async () => 'hi' }} }})]; \
         http.createServer(restate.createEndpointHandler({{ services, bidirectional: false }})).listen({port}, '127.0.0.1')"
    );
    let script = format!(
        r#"'{}' --input-type=module --eval "{server}" >/dev/null 2>&1 &
        until "$ABIDE" services register localhost:{port}; do sleep 0.2; done; "$ABIDE" call Old/greet"#,
        node().display()
    );
    let text = output_of_test(&[], &script, 0);
    assert!(text.contains("registered with HTTP/1.1") && text.contains(r#""hi""#), "{text}");
}

#[test]
fn tests_find_mistakes_in_python() {
    tests_find_mistakes(&python());
}

#[tokio::test]
async fn dev_and_call_explain_mistakes_in_typescript() {
    dev_and_call_explain_mistakes(&typescript()).await;
}

#[tokio::test]
async fn dev_and_call_explain_mistakes_in_python() {
    dev_and_call_explain_mistakes(&python()).await;
}

#[test]
fn the_template_in_typescript_passes_its_test() {
    template_passes_its_test("typescript", "npm test", "pass 1");
}

#[test]
fn the_template_in_python_passes_its_test() {
    template_passes_its_test("python", "python3 -m unittest", "Ran 1 test");
}

#[test]
fn the_template_in_rust_passes_its_test() {
    template_passes_its_test("rust", "cargo test", "1 passed");
}
