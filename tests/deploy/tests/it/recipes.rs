//! The recipes show the code of `examples/recipes`, and it does what they say.

mod effects;

use std::fs;

use abide_test_deploy::{Page, Postgres, Session};
use regex::Regex;
use tokio::process::Child;

use crate::repository::{root, tracked};

/// A page about a feature of the Python SDK. It has no commands, so only `test_recipes.py` runs its code.
const ONLY_PYTHON: &str = "docs/guide/recipes/tenants.md";

/// Commands for the recipes in one language.
struct Language {
    /// Enters the folder, from the root of the repository.
    enter: &'static str,
    serve: &'static str,
    /// Serves the recipes with steps that a test can fail.
    serve_with_faults: &'static str,
    relay: &'static str,
    erase: &'static str,
    /// Cancels the task in the variable `id`, as a web route does.
    cancel: &'static str,
    test: &'static str,
    /// Lines that show that the tests were found.
    passed: &'static str,
}

const TYPESCRIPT: Language = Language {
    enter: "cd examples/recipes/typescript",
    serve: "node --import tsx serve.ts",
    serve_with_faults: "node --import tsx ../../../tests/deploy/tests/it/recipes/effects/faults.mts",
    relay: "node --import tsx outbox.ts",
    erase: "npm run erase",
    cancel: r#"node --import tsx --eval 'import("./enqueue.ts").then(({ cancel }) => cancel(process.env.id))'"#,
    test: "npm test",
    passed: "... pass 21",
};

const PYTHON: Language = Language {
    // The path of `examples` is a link to the repository.
    enter: "cd -P examples/recipes/python && PATH=$PWD/../../../tests/conformance/services/python/.venv/bin:$PATH",
    serve: "python serve.py",
    serve_with_faults: "env PYTHONPATH=. python ../../../tests/deploy/tests/it/recipes/effects/faults.py",
    relay: "python outbox.py",
    erase: "python erase.py",
    cancel: r#"python -c 'import asyncio, enqueue, os; asyncio.run(enqueue.cancel(os.environ["id"]))'"#,
    test: "python -m unittest",
    passed: "Ran 12 tests in ...",
};

#[test]
fn each_page_shows_its_files() {
    let root = root();
    let listing = Regex::new(r"(?s)\]\(([^)]+)\)\n\n```(tsx?|python)\n(.*?)```\n").unwrap();
    for name in recipes().into_iter().chain(["docs/guide/handlers.md".to_owned()]) {
        let text = fs::read_to_string(root.join(&name)).unwrap();
        let mut languages = Vec::new();
        for found in listing.captures_iter(&text) {
            let (_, [path, language, code]) = found.extract();
            let file = fs::read_to_string(root.join(&name).with_file_name(path)).unwrap();
            assert_eq!(code, file, "{name} differs from {path}");
            languages.push(language.trim_end_matches('x'));
        }
        languages.sort_unstable();
        languages.dedup();
        let expected: &[&str] = if name == ONLY_PYTHON { &["python"] } else { &["python", "ts"] };
        assert_eq!(languages, expected, "{name}");
    }
}

#[test]
fn the_examples_have_the_sdks_of_the_conformance_tests() {
    let pinned = Regex::new(r#"restate-sdk(?:-clients|\[client\])?(?:": "|==)([^"\n]+)"#).unwrap();
    let versions = |path: &str| {
        let text = fs::read_to_string(root().join(path)).unwrap();
        let mut versions: Vec<_> = pinned.captures_iter(&text).map(|found| found[1].to_owned()).collect();
        versions.dedup();
        assert_eq!(versions.len(), 1, "{path}");
        versions
    };
    for file in ["typescript/package.json", "python/requirements.txt"] {
        let tested = file.replace(".txt", ".in");
        let tested = versions(&format!("tests/conformance/services/{tested}"));
        for folder in ["examples", "examples/recipes"] {
            let path = format!("{folder}/{file}");
            assert_eq!(versions(&path), tested, "{path}");
        }
    }
}

#[tokio::test]
async fn in_typescript_the_tests_pass() {
    run_tests(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_the_tests_pass() {
    run_tests(&PYTHON).await;
}

#[tokio::test]
async fn in_typescript_the_commands_print_what_the_pages_show() {
    run_pages(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_the_commands_print_what_the_pages_show() {
    run_pages(&PYTHON).await;
}

async fn run_tests(language: &Language) {
    let Language { enter, test, .. } = language;
    let command = format!("({enter} && abide test --repeat-steps --skip-sleeps -- {test})");
    let session = Session::new(&root()).unwrap();
    session.check(&[(&command, 0, language.passed)]).await;
}

#[tokio::test]
async fn in_typescript_the_database_changes_once_despite_kills() {
    survive_kills(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_the_database_changes_once_despite_kills() {
    survive_kills(&PYTHON).await;
}

/// Runs a program of the recipes until it is dropped.
fn spawn(session: &Session, language: &Language, command: &str) -> Child {
    spawn_after(session, language.enter, command)
}

/// Like [`spawn`], with the commands that enter the folder of the program.
fn spawn_after(session: &Session, enter: &str, command: &str) -> Child {
    let script = format!("{enter} && PORT=$ABIDE_SERVICES_PORT exec {command}");
    session.process("bash").args(["-c", &script]).spawn().unwrap()
}

/// Starts a database, a node and the services.
async fn start(language: &Language) -> (Session, Child, Postgres) {
    let mut session = Session::new(&root()).unwrap();
    let postgres = Postgres::start().await.unwrap();
    session.environment.extend(postgres.variables());
    let service = spawn(&session, language, language.serve);
    let create = "psql --set ON_ERROR_STOP=1 --file examples/recipes/schema.sql";
    session.check(&[(create, 0, "")]).await;
    start_node(&session).await;
    (session, service, postgres)
}

/// Starts a node, and registers the services.
async fn start_node(session: &Session) {
    let register = "until abide services register http://127.0.0.1:9080; do sleep 1; done";
    session.check(&[("./cluster.sh start 1", 0, ""), (register, 0, "")]).await;
}

async fn run_pages(language: &Language) {
    let (session, _service, _postgres) = start(language).await;
    let _relay = spawn(&session, language, language.relay);
    for name in recipes() {
        let run = session.follow(&Page::read(&root(), &name)).await;
        assert!(run > 0 || name == ONLY_PYTHON, "{name} has no commands");
    }
}

/// While a table is listed in `held`, deletions from the outbox or insertions of steps wait. `attempts` counts those
/// insertions.
const HOLDS: &str = "create table held (name text); create sequence attempts;
    create function hold() returns trigger language plpgsql as $$ begin
        if tg_table_name = 'applied_steps' then perform nextval('attempts'); end if;
        while exists (select from held where name = tg_table_name) loop perform pg_sleep(0.05); end loop;
        return null;
    end $$;
    create trigger hold before delete on outbox execute function hold();
    create trigger hold before insert on applied_steps execute function hold()";
const IS_HELD: &str = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'";

async fn survive_kills(language: &Language) {
    let (session, mut service, _postgres) = start(language).await;
    let run = async |command: &str| session.check(&[(command, 0, "")]).await;
    let psql = |query: &str| format!("psql -At -v ON_ERROR_STOP=1 <<'SQL'\n{query};\nSQL\n");
    let sql = async |query: &str| run(&psql(query)).await;
    let until = async |query: &str, value: &str| {
        run(&format!("until [[ $({}) == {value} ]]; do sleep 0.1; done", psql(query))).await
    };
    let credit = |amount: u32| {
        format!(
            r#"insert into outbox (target, input) values ('Ledger/credit', '{{"id": "p{amount}", "account": "ada", "amount": {amount}}}')"#
        )
    };
    let balance = "select balance from accounts";
    sql(HOLDS).await;

    // Between the commit and the send. A row that can never be sent holds up no other.
    run("./cluster.sh kill 1").await;
    let mut relay = spawn(&session, language, language.relay);
    sql(&format!("insert into outbox (target, input) values ('No/handler', '1'); {}", credit(1))).await;
    until("select count(last_error) from outbox", "2").await;
    relay.kill().await.unwrap();
    run("./cluster.sh start").await;
    relay = spawn(&session, language, language.relay);
    until(balance, "1").await;
    until("select count(*) from outbox", "1").await;

    // Between the send and the deletion.
    sql(&format!("insert into held values ('outbox'); {}", credit(10))).await;
    until(IS_HELD, "1").await;
    relay.kill().await.unwrap();
    until(balance, "11").await;
    sql("delete from held").await;
    let _relay = spawn(&session, language, language.relay);
    until("select count(*) from outbox", "1").await;

    // Between the write and its record.
    sql("insert into held values ('applied_steps')").await;
    run(r#"id=$(abide call Ledger/credit '{"id": "p100", "account": "ada", "amount": 100}' --send)"#).await;
    until(IS_HELD, "1").await;
    run("./cluster.sh pause 1").await;
    sql("delete from held").await;
    until(balance, "111").await;
    service.kill().await.unwrap();
    run("./cluster.sh kill 1").await;
    let _service = spawn(&session, language, language.serve);
    run("./cluster.sh start").await;
    let calls = "abide sql \"select count(*) as calls from sys_invocation\" --json";
    let steps = [
        ("curl localhost:8080/restate/attach/$id", 0, "111"),
        (calls, 0, r#"{"calls":3}"#),
        (&psql("select balance, last_value from accounts, attempts"), 0, "111|4"),
    ];
    session.check(&steps).await;
}

fn recipes() -> Vec<String> {
    let mut names = tracked(&["docs/guide/recipes/*.md"]);
    names.retain(|name| !name.ends_with("/README.md"));
    names
}
