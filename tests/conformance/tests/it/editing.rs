//! `abide dev` keeps a call and its data through a day of editing each template.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use abide_test_cluster::observe::{eventually, require, within};
use abide_test_cluster::{Api, Process, ToolOutput, beside_the_test, free_ports};
use http::Method;

use crate::listings;

/// Includes the installation and the compilation of an SDK.
const STARTED_WITHIN: Duration = Duration::from_secs(300);

/// How to edit a template.
struct Template {
    language: &'static str,
    file: &'static str,
    /// The comment that advises the kill, before which the edits go.
    advice: &'static str,
    /// Writes the process id and the variable COLOUR to the file `seen`.
    report: &'static str,
    failure: &'static str,
    /// The name and the content of a file that `report` needs.
    helper: Option<(&'static str, &'static str)>,
}

const TYPESCRIPT: Template = Template {
    language: "typescript",
    file: "service.ts",
    advice: "      // Kill this process",
    report: r#"process.getBuiltinModule("fs").writeFileSync("seen", `${process.pid} ${process.env.COLOUR} ${ticket}`);"#,
    failure: r#"throw new Error("out of tickets");"#,
    helper: None,
};
const PYTHON: Template = Template {
    language: "python",
    file: "service.py",
    advice: "    # Kill this process",
    report: r#"    import os, pathlib; pathlib.Path("seen").write_text(f"{os.getpid()} {os.getenv('COLOUR')} {ticket}")"#,
    failure: r#"    raise RuntimeError("out of tickets")"#,
    helper: None,
};
const RUST: Template = Template {
    language: "rust",
    file: "src/main.rs",
    advice: "        // Kill this process",
    report: r#"std::fs::write("seen", format!("{} {} {ticket}", std::process::id(), std::env::var("COLOUR")?))?;"#,
    failure: r#"Err::<(), _>(std::io::Error::other("out of tickets"))?;"#,
    helper: None,
};
const GO: Template = Template {
    language: "go",
    file: "main.go",
    advice: "\t// Kill this process",
    report: "report(ticket)",
    failure: r#"panic("out of tickets")"#,
    helper: Some((
        "report.go",
        r#"package main
        import ("fmt"; "os")
        func report(ticket int) {
            os.WriteFile("seen", fmt.Append(nil, os.Getpid(), " "+os.Getenv("COLOUR")+" ", ticket), 0o600)
        }"#,
    )),
};
const JAVA: Template = Template {
    language: "java",
    file: "src/main/java/greeter/Greeter.java",
    advice: "    // Kill this process",
    report: "Report.write(ticket);",
    failure: r#"if (ticket >= 0) throw new IllegalStateException("out of tickets");"#,
    helper: Some((
        "src/main/java/greeter/Report.java",
        r#"package greeter;
        @org.springframework.stereotype.Component
        class Report {
          static String colour;
          Report(org.springframework.core.env.Environment environment) { colour = environment.getProperty("colour"); }
          static void write(int ticket) {
            try (var seen = new java.io.FileWriter("seen")) {
              seen.write(ProcessHandle.current().pid() + " " + colour + " " + ticket);
            } catch (java.io.IOException error) { throw new IllegalStateException(error); }
          }
        }"#,
    )),
};

/// `abide` in a project, without any address.
fn abide(project: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(beside_the_test("abide"));
    command.args(arguments).current_dir(project).stdin(Stdio::null());
    command.env("XDG_STATE_HOME", project.join(".state")).env_remove("CARGO_TARGET_DIR");
    command
}

fn prints(project: &Path, arguments: &[&str]) -> String {
    let output = ToolOutput::from(abide(project, arguments).output().unwrap());
    assert!(output.is_success(), "{arguments:?}: {output:?}");
    output.stdout.trim_end().to_owned()
}

/// Starts `abide dev`. After its first failure, a call would wait for longer than any test, so only `abide dev` can
/// continue it.
fn dev(project: &Path, command: &[&str]) -> Process {
    let first = free_ports(6);
    let [ingress, admin, node, services] = [0, 1, 2, 3].map(|index| (first + index).to_string());
    let mut dev = abide(project, &["dev", "--ingress-port", &ingress, "--admin-port", &admin, "--node-port", &node]);
    dev.args(command).env("PORT", services);
    dev.envs(["INITIAL", "MAX"].map(|bound| (format!("ABIDE_DEFAULT_RETRY_POLICY__{bound}_INTERVAL"), "1h")));
    Process::start("abide dev", &mut dev, &project.join("dev.log")).unwrap()
}

async fn printed(dev: &Process, text: &str, times: usize) {
    within(STARTED_WITHIN, text, async || require(times <= dev.output().matches(text).count(), dev.output())).await;
}

async fn reported(dev: &Process, id: &str, text: &str) {
    let is_it = |line: &str| line.contains(text) && line.contains(id);
    within(STARTED_WITHIN, id, async || require(dev.output().lines().any(is_it), dev.output())).await;
}

async fn stop(mut dev: Process) {
    dev.signal("TERM");
    assert!(dev.wait_for_exit(STARTED_WITHIN).await);
}

fn kill(process: &str) {
    assert!(Command::new("kill").args(["-9", process]).status().unwrap().success());
}

/// Sends a call, and returns its id and what the handler has reported.
async fn begin(project: &Path) -> (String, [String; 3]) {
    let _ = fs::remove_file(project.join("seen"));
    let id = prints(project, &["call", "Greeter/greet", r#""Ada""#, "--send"]);
    let read = async || {
        let seen = fs::read_to_string(project.join("seen")).map_err(|error| error.to_string())?;
        Vec::from_iter(seen.split(' ').map(str::to_owned)).try_into().map_err(|_| seen.clone())
    };
    (id, eventually("the handler reports", read).await)
}

async fn survives_editing(template: &Template, command: &[&str]) {
    let project = tempfile::tempdir().unwrap();
    let project = project.path();
    prints(project, &["init", template.language]);
    assert!(fs::read_to_string(project.join(".gitignore")).unwrap().contains(".env"));
    // Some editors on Windows write a byte order mark.
    fs::write(project.join(".env"), "\u{feff}COLOUR=red # as the logo\r\n").unwrap();
    if let Some((name, content)) = template.helper {
        fs::write(project.join(name), content).unwrap();
    }
    let original = fs::read_to_string(project.join(template.file)).unwrap();
    let save = |line: &str| {
        let edited = original.replace(template.advice, &format!("{}\n{line}\n{}", template.report, template.advice));
        assert_ne!(edited, original);
        fs::write(project.join(template.file), edited).unwrap();
    };
    save("");
    let dev = dev(project, command);
    printed(&dev, "Greeter: greet", 1).await;

    let (killed, [process, colour, ticket]) = begin(project).await;
    assert_eq!(colour, "red");
    kill(&process);
    reported(&dev, &killed, "succeeded").await;

    let exits = dev.output().matches("exited with code").count();
    save("    ) oops (");
    printed(&dev, "exited with code", exits + 1).await;
    let waiting = prints(project, &["call", "Greeter/greet", r#""Bob""#, "--send"]);
    save("");
    reported(&dev, &waiting, "succeeded").await;

    let restarts = dev.output().matches("connected to the service").count();
    save(template.failure);
    printed(&dev, "connected to the service", restarts + 1).await;
    let (failing, [_, _, drawn]) = begin(project).await;
    reported(&dev, &failing, "out of tickets").await;
    save("");
    reported(&dev, &failing, "succeeded").await;

    for (id, ticket) in [(killed, ticket), (failing, drawn)] {
        let shown = prints(project, &["invocations", "show", &id]);
        assert!(shown.contains(&format!("your ticket is {ticket}.")), "{shown}");
    }
    stop(dev).await;
}

#[tokio::test]
async fn in_typescript() {
    survives_editing(&TYPESCRIPT, &["--", "npm", "run", "dev"]).await;
}

#[tokio::test]
async fn in_python() {
    survives_editing(&PYTHON, &["--", "sh", "start.sh"]).await;
}

#[tokio::test]
async fn in_go() {
    survives_editing(&GO, &["--", "go", "run", "."]).await;
}

#[tokio::test]
async fn in_java() {
    survives_editing(&JAVA, &["--", "mvn", "--quiet", "spring-boot:run"]).await;
}

#[tokio::test]
async fn templates_read_the_usual_forms_of_variables_before_any_code() {
    let lines = [
        "\u{feff}export A='pa$SW0rd#1' # a comment",
        "# A comment",
        r#"B='{"a": "b c"}'"#,
        r#"C = "one\ntwo""#,
        "D= # none",
        "E=from the file",
        "SPRING_PROFILES_ACTIVE=dev",
        "UNQUOTED=pa$SW0rd#1 # a comment",
        r#"ESCAPED="say \"two\"""#,
    ];
    let typescript = r#"console.log(`<${[..."ABCDE"].map((name) => process.env[name]).join("|")}>`);"#;
    let go = r#"package main
        import ("fmt"; "os")
        var early = []string{os.Getenv("A"), os.Getenv("B"), os.Getenv("C"), os.Getenv("D"), os.Getenv("E")}
        func init() {
            fmt.Printf("<%s|%s|%s|%s|%s>%s\n", early[0], early[1], early[2], early[3], early[4], os.Getenv("ESCAPED"))
            os.Exit(0)
        }"#;
    let java = r#"package greeter;
        @org.springframework.stereotype.Component @org.springframework.context.annotation.Profile("dev")
        class Early {
          Early(org.springframework.core.env.Environment it) {
            System.out.println(it.resolvePlaceholders("<${A}|${B}|${C}|${D}|${E}>${UNQUOTED}|${ESCAPED}"));
            Runtime.getRuntime().halt(0);
          }
        }"#;
    for (language, file, code, start, further) in [
        ("typescript", "service.ts", typescript, "npm start", ""),
        ("go", "early.go", go, "go run .", r#"say "two""#),
        ("java", "src/main/java/greeter/Early.java", java, "mvn --quiet spring-boot:run", r#"pa$SW0rd#1|say "two""#),
    ] {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        prints(project, &["init", language]);
        fs::write(project.join(".env"), lines.join("\r\n")).unwrap();
        fs::write(project.join(file), code).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", start]).current_dir(project).env("E", "set").env("PORT", free_ports(1).to_string());
        let mut process = Process::start(language, &mut command, &project.join("log")).unwrap();
        process.wait_for_exit(STARTED_WITHIN).await;
        let expected = "<pa$SW0rd#1|{\"a\": \"b c\"}|one\ntwo||set>".to_owned() + further;
        assert!(process.output().contains(&expected), "{}", process.output());
    }
}

#[tokio::test]
async fn go_and_java_reject_a_variable_with_an_open_quote() {
    for (language, start, error) in [
        ("go", "go run .", "cannot read .env: missing quotes"),
        ("java", "mvn --quiet spring-boot:run", "invalid line 2 in .env"),
    ] {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        prints(project, &["init", language]);
        fs::write(project.join(".env"), "A=1\nB=\"open\nC=3\n").unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", start]).current_dir(project).env("PORT", free_ports(1).to_string());
        let mut process = Process::start(language, &mut command, &project.join("log")).unwrap();
        process.wait_for_exit(STARTED_WITHIN).await;
        assert!(process.output().contains(error), "{}", process.output());
    }
}

/// On Linux, a program that listens on all addresses also answers at 127.0.0.2.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn each_template_listens_on_loopback_unless_host_is_an_ip_address() {
    for (language, start) in [
        ("typescript", "npm start"),
        ("python", "sh start.sh"),
        ("go", "go run ."),
        ("java", "mvn --quiet spring-boot:run"),
        ("rust", "cargo run"),
    ] {
        let project = tempfile::tempdir().unwrap();
        let project = project.path();
        prints(project, &["init", language]);
        let service = format!("echo $PORT >port; {start}");
        let wait = "echo tests-$((1 + 1)); exec sleep 600";
        for (index, host) in [None, Some("laptop.invalid"), Some("0.0.0.0")].into_iter().enumerate() {
            let mut test = abide(project, &["test", "--service", &service, "--", "sh", "-c", wait]);
            test.env_remove("HOST").envs(host.map(|host| ("HOST", host)));
            let test = Process::start("abide test", &mut test, &project.join(format!("{index}.log"))).unwrap();
            printed(&test, "tests-2", 1).await;
            let port: u16 = fs::read_to_string(project.join("port")).unwrap().trim().parse().unwrap();
            let is_open = TcpStream::connect(("127.0.0.2", port)).is_ok();
            assert_eq!(is_open, host == Some("0.0.0.0"), "{language} with {host:?}");
            stop(test).await;
        }
    }
}

#[tokio::test]
async fn in_python_a_port_is_not_shared_and_no_worker_survives_a_kill() {
    let project = tempfile::tempdir().unwrap();
    let project = project.path();
    prints(project, &["init", "python"]);
    let port = free_ports(1);
    let start = |log: &str| {
        let mut command = Command::new("sh");
        command.arg("start.sh").current_dir(project).env("PORT", port.to_string());
        Process::start("the service", &mut command, &project.join(log)).unwrap()
    };
    let is_healthy =
        async || Api::default().request(Method::GET, &format!("http://127.0.0.1:{port}/health"), &[], "").await.is_ok();
    let first = start("first.log");
    within(STARTED_WITHIN, "the service answers", async || require(is_healthy().await, first.output())).await;

    let mut second = start("second.log");
    assert!(second.wait_for_exit(STARTED_WITHIN).await);
    assert!(second.output().contains("Address already in use"), "{}", second.output());
    kill(&first.id().to_string());
    eventually("the worker ends", async || require(!is_healthy().await, "it answers")).await;
}

#[tokio::test]
async fn the_service_and_the_node_end_when_abide_dev_is_killed() {
    let project = tempfile::tempdir().unwrap();
    // The lock is free only when the shell and its child have both ended.
    let mut dev =
        dev(project.path(), &["--", "sh", "-c", "exec 9>.lock; flock 9; echo lock$((1 + 1)); sleep 600; true"]);
    printed(&dev, "lock2", 1).await;
    printed(&dev, "/ui/", 1).await;
    let output = dev.output();
    let admin = output.split("/ui/").next().and_then(|before| before.rsplit("//").next()).unwrap();
    assert!(TcpStream::connect(admin).is_ok(), "{output}");
    let lock = fs::File::open(project.path().join(".lock")).unwrap();
    assert!(lock.try_lock().is_err());
    dev.signal("KILL");
    dev.wait_for_exit(STARTED_WITHIN).await;
    eventually("the service ends", async || lock.try_lock().map_err(|error| error.to_string())).await;
    eventually("the node ends", async || require(TcpStream::connect(admin).is_err(), "it listens")).await;
}

#[tokio::test]
async fn a_save_interrupts_a_start_that_hangs() {
    let project = tempfile::tempdir().unwrap();
    let file = project.path().join("start.sh");
    fs::write(&file, "echo first $ABIDE_INGRESS_URL; sleep 600").unwrap();
    let dev = dev(project.path(), &["--", "sh", "start.sh"]);
    printed(&dev, "first http://localhost:", 1).await;
    fs::write(&file, "echo second; sleep 600").unwrap();
    printed(&dev, "second", 1).await;
    stop(dev).await;
}

#[tokio::test]
async fn a_save_replaces_a_service_that_accepts_no_connections() {
    let project = tempfile::tempdir().unwrap();
    let file = project.path().join("hangs.py");
    let code = "import os, socket, time\nit = socket.create_server(('127.0.0.1', int(os.environ['PORT'])), backlog=1)\n\
        time.sleep(5)\nprint('hangs' + ' now', flush=True)\ntime.sleep(600)";
    fs::write(&file, code).unwrap();
    let dev = dev(project.path(), &["--", "python3", "hangs.py"]);
    printed(&dev, "hangs now", 1).await;
    assert!(!dev.output().contains("restarting"));
    fs::write(&file, "print('repaired')").unwrap();
    printed(&dev, "repaired", 1).await;
    stop(dev).await;
}

/// Without a command, `abide dev` starts that of `abide-test.toml`.
#[tokio::test]
async fn in_rust() {
    survives_editing(&RUST, &[]).await;
}

/// `node --watch` outlives its service, and then waits for a change.
#[tokio::test]
async fn two_languages_start_from_the_list_and_a_watcher_does_not_hide_a_kill() {
    let project = tempfile::tempdir().unwrap();
    let project = project.path();
    prints(project, &["init", "typescript"]);
    prints(project, &["init", "python", "billing"]);
    let edit = |file: &str, old: &str, new: &str| {
        let path = project.join(file);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
    };
    edit("billing/service.py", "Greeter", "Billing");
    edit("service.ts", TYPESCRIPT.advice, &format!("{}\n{}", TYPESCRIPT.report, TYPESCRIPT.advice));
    edit("package.json", "service.ts", "--watch service.ts");
    fs::write(project.join("abide-test.toml"), r#"services = ["npm start", "cd billing && sh start.sh"]"#).unwrap();
    let dev = dev(project, &[]);
    printed(&dev, "Greeter: greet", 1).await;
    printed(&dev, "Billing: greet", 1).await;
    assert!(prints(project, &["call", "Billing/greet", r#""Ada""#]).contains("Hello Ada"));
    let (id, [process, ..]) = begin(project).await;
    kill(&process);
    printed(&dev, "the service has stopped; restarting `npm start`", 1).await;
    reported(&dev, &id, "succeeded").await;
    stop(dev).await;
}

#[test]
fn the_files_of_the_page_on_languages_call_each_other() {
    let project = tempfile::tempdir().unwrap();
    let project = project.path();
    prints(project, &["init", "typescript"]);
    prints(project, &["init", "go", "greeter"]);
    listings::save("docs/guide/languages.md", project);
    let program = beside_the_test("abide");
    let welcome = prints(project, &["test", "--", program.to_str().unwrap(), "call", "Shop/welcome", r#""Ada""#]);
    assert!(welcome.starts_with(r#""Hello Ada, your ticket is "#), "{welcome}");
}
