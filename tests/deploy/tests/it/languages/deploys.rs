//! Three rolling deploys of two processes under load: Go, and Spring Boot with PostgreSQL, behind nginx or as runners.
//!
//! `Booking/book` takes the steps `reserve`, `flight` and `hotel`, and from version 2 `screen`. It returns its version.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;

use abide_test_cluster::{Process, free_port};
use abide_test_deploy::Postgres;
use futures::future::join_all;

use super::{Team, WAIT_MAX};
use crate::nginx::nginx_program;
use crate::repository::root;

const CLIENTS: usize = 6;

/// How one language is built, started and edited.
struct Pipeline {
    /// Writes the build to the file in the variable `build`.
    build: &'static str,
    /// Starts the build whose file follows.
    start: &'static str,
    /// What goes before that command in production.
    wrapper: &'static str,
    /// The file, the old text and the new text of the edits of each deploy.
    edits: [&'static [[&'static str; 3]]; 3],
}

const GO: Pipeline = Pipeline {
    build: "go build -buildvcs=false -o $build",
    start: "env",
    wrapper: "",
    edits: [
        &[["version.go", "[]int{1}", "[]int{1, 2}"], ["booking.go", "// screen: ", ""]],
        &[["version.go", r#"currentVersion = "1""#, r#"currentVersion = "2""#]],
        &[["booking.go", "300 *", "200 *"]],
    ],
};

const JAVA: Pipeline = Pipeline {
    build: "mvn --quiet package -DskipTests && cp target/app.jar $build",
    start: "java -jar",
    wrapper: "",
    edits: [
        &[[VERSION_JAVA, "Set.of(1)", "Set.of(1, 2)"], [BOOKING_JAVA, "// screen: ", ""]],
        &[[VERSION_JAVA, r#"CURRENT = "1""#, r#"CURRENT = "2""#]],
        &[[BOOKING_JAVA, "sleep(300)", "sleep(200)"]],
    ],
};
const VERSION_JAVA: &str = "src/main/java/greeter/Version.java";
const BOOKING_JAVA: &str = "src/main/java/greeter/Booking.java";

#[tokio::test]
async fn go_behind_nginx_repeats_no_step() {
    let team = Team::start("go", 3).await;
    team.add("go/booking.go", ".");
    team.edit("main.go", ".Bind(greeter)", ".Bind(greeter).Bind(booking)");

    let bookings = deploy_behind_nginx(&team, &GO).await;
    let log = team.log();
    assert_steps(log.lines().filter_map(|line| line.strip_prefix("effect ")), &bookings);
}

#[tokio::test]
async fn spring_boot_behind_nginx_repeats_no_step() {
    let team = Team::start("java", 3).await;
    let (_postgres, list_effects) = add_java_with_postgresql(&team).await;

    let bookings = deploy_behind_nginx(&team, &JAVA).await;
    assert_steps(team.output_of(&list_effects).await.lines(), &bookings);
}

#[tokio::test]
async fn spring_boot_as_runners_repeats_no_step() {
    let mut team = Team::start("java", 3).await;
    let key = team.output_of("abidectl access token create shop --grant 'runner on shop' --connect-key").await;
    team.session.environment.push(("RESTATE_CONNECT_KEY", key.trim().to_owned()));
    let (_postgres, list_effects) = add_java_with_postgresql(&team).await;

    let runners = Pipeline { wrapper: "abide run --connect shop --", ..JAVA };
    let bookings = deploy_under_load(&team, &runners, "connect://shop", [free_port(), free_port()]).await;
    assert_steps(team.output_of(&list_effects).await.lines(), &bookings);
}

/// Returns the database, and the command that lists the steps in it.
async fn add_java_with_postgresql(team: &Team) -> (Postgres, String) {
    team.add("java/Booking.java", "src/main/java/greeter");
    let libraries = [("org.springframework.boot", "spring-boot-starter-jdbc"), ("org.postgresql", "postgresql")];
    for (group, name) in libraries {
        let dependency = format!("<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId></dependency>");
        team.edit("pom.xml", "</dependencies>", &format!("{dependency}</dependencies>"));
    }
    let port = free_port();
    let postgres = Postgres::start_at(port).await.unwrap();
    let database = format!("postgresql://127.0.0.1:{port}/postgres?user=test");
    fs::write(team.project.join(".env"), format!("SPRING_DATASOURCE_URL=jdbc:{database}\n")).unwrap();
    team.run(&format!("psql '{database}' -c 'create table effects (effect text)'")).await;
    (postgres, format!("psql '{database}' -At -c 'select effect from effects'"))
}

/// Like [`deploy_under_load`]. No request to nginx may fail.
async fn deploy_behind_nginx(team: &Team, pipeline: &Pipeline) -> Vec<(String, u32)> {
    let [front, first, second] = [free_port(), free_port(), free_port()];
    let _nginx = start_nginx(team, front, [first, second]).await;
    let uri = format!("http://127.0.0.1:{front} --no-stream");
    let bookings = deploy_under_load(team, pipeline, &uri, [first, second]).await;
    let statuses = fs::read_to_string(team.project.join("statuses")).unwrap();
    assert_eq!(BTreeSet::from_iter(statuses.lines()), BTreeSet::from(["200"]));
    bookings
}

/// Runs nginx with `services.conf`, and records the status of each response in the file `statuses`.
async fn start_nginx(team: &Team, front: u16, [first, second]: [u16; 2]) -> Process {
    for name in ["nginx.conf", "services.conf"] {
        fs::copy(root().join("deploy/nginx").join(name), team.project.join(name)).unwrap();
    }
    let here = team.project.display();
    team.edit("nginx.conf", "/tmp/", &format!("{here}/"));
    // Only the user of the test can enter its folder.
    team.edit("nginx.conf", "worker_processes auto", "daemon off;\nmaster_process off");
    team.edit(
        "nginx.conf",
        "access_log off",
        &format!("log_format status $status;\naccess_log {here}/statuses status"),
    );
    team.edit("nginx.conf", "include nodes.conf;", "");
    team.edit("nginx.conf", "ingress.conf;", "services.conf;");
    team.edit("services.conf", "listen 9080", &format!("listen 127.0.0.1:{front}"));
    team.edit("services.conf", ":9081 ", &format!(":{first} "));
    team.edit("services.conf", ":9082 ", &format!(":{second} "));
    team.serve(&format!("{} -p {here} -c {here}/nginx.conf", nginx_program().display()), front).await
}

/// Returns the name and the version of each booking.
async fn deploy_under_load(team: &Team, pipeline: &Pipeline, uri: &str, ports: [u16; 2]) -> Vec<(String, u32)> {
    // A build that shared the cores with the load would take minutes.
    let start = build(team, pipeline, 0).await;
    let mut updates = Vec::new();
    for (number, edits) in (1..).zip(pipeline.edits) {
        edits.iter().for_each(|[file, old, new]| team.edit(file, old, new));
        updates.push(build(team, pipeline, number).await);
    }
    let mut processes = Vec::new();
    for port in ports {
        processes.push(team.serve(&format!("{} {start}", pipeline.wrapper), port).await);
    }
    team.run(&format!("abide services register {uri}")).await;
    team.run("abide streams enable Booking").await;

    let is_over = Cell::new(false);
    let deploys = async {
        for (start, version) in updates.iter().zip([1, 2, 2]) {
            let check = format!("abide deployments check --unfinished-only -- {start}");
            team.session.check(&[(&check, 0, "... compatible, 0 incompatible, 0 unknown")]).await;
            for (process, port) in processes.iter_mut().zip(ports) {
                process.signal("TERM");
                assert!(process.wait_for_exit(WAIT_MAX).await, "the old process has not stopped");
                *process = team.serve(&format!("{} {start}", pipeline.wrapper), port).await;
            }
            team.run(&format!("abide services register {uri} --force --expect-version {version}")).await;
        }
        is_over.set(true);
    };
    let clients = join_all((0..CLIENTS).map(|client| book(team, client, &is_over)));
    let ((), bookings) = tokio::join!(deploys, clients);
    let bookings = bookings.concat();

    assert_eq!(BTreeSet::from_iter(bookings.iter().map(|(_, version)| *version)), BTreeSet::from([1, 2]));
    assert_no_attempt_has_failed(team).await;
    assert_label_and_stream(team).await;
    bookings
}

/// Returns the command that starts the build.
async fn build(team: &Team, pipeline: &Pipeline, number: usize) -> String {
    team.run(&format!("build=build-{number} && {}", pipeline.build)).await;
    format!("{} ./build-{number}", pipeline.start)
}

async fn book(team: &Team, client: usize, is_over: &Cell<bool>) -> Vec<(String, u32)> {
    let mut bookings = Vec::new();
    while !is_over.get() {
        let guest = format!("guest-{client}-{}", bookings.len());
        let version = team.output_of(&format!(r#"abide call Booking/book '"{guest}"'"#)).await;
        bookings.push((guest, version.trim().parse().unwrap()));
    }
    bookings
}

async fn assert_no_attempt_has_failed(team: &Team) {
    let metrics = "for node in 0 1 2; do curl localhost:$((ABIDE_NODE_BASE_PORT + node))/metrics; done";
    let metrics = team.output_of(metrics).await;
    let counted =
        |name: &str| Vec::from_iter(metrics.lines().filter(|line| line.starts_with(name) && !line.ends_with(" 0")));
    assert!(!counted("abide_handler_attempts_total{").is_empty(), "{metrics}");
    assert_eq!(counted("abide_handler_failed_attempts_total{"), [""; 0]);
}

/// Each booking labels a call and writes to a stream, with the code of the manual's table.
async fn assert_label_and_stream(team: &Team) {
    let steps = [
        (r#"abide sql "select target from sys_invocation where labels like '%guest-0-0%'""#, 0, "Greeter/greet"),
        ("curl localhost:8080/api/v1/streams/Booking/guest-0-0/progress", 0, r#"["booked"]"#),
    ];
    team.session.check(&steps).await;
}

/// Each booking has taken each step of its version once.
fn assert_steps<'a>(effects: impl Iterator<Item = &'a str>, bookings: &[(String, u32)]) {
    let mut expected = Vec::new();
    for (guest, version) in bookings {
        let steps = ["reserve", "flight", "hotel"].into_iter().chain((*version == 2).then_some("screen"));
        expected.extend(steps.map(|step| format!("{guest} {step}")));
    }
    expected.sort_unstable();
    let mut effects = Vec::from_iter(effects);
    effects.sort_unstable();
    println!("{} bookings have taken {} steps", bookings.len(), effects.len());
    assert_eq!(effects, expected);
}
