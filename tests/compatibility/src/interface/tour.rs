//! Lists what a running cluster answers to the requests and commands in `tour.txt`. Start at [`run`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::list::{List, read};
use super::openapi::{add_routes, fields, items};
use crate::nodes::Nodes;
use crate::release::{Programs, json_values, repository};
use crate::script::Request;
use crate::services::listen;
use crate::shape::Shape;
use crate::work::Work;

/// How long all lines together wait for responses that settle. Only a failing test uses it up.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Fields whose values programs compare with constants.
const ENUMERATIONS: [&str; 10] = [
    "completion_result",
    "health",
    "liveness",
    "metadata_server",
    "protocol_type",
    "role",
    "stage",
    "state",
    "status",
    "ty",
];

/// A section, and a field that its response has only by chance: a backfill is answered before or after its first run has
/// begun. The OpenAPI document covers that field.
const BY_CHANCE: (&str, &str) = ("admin POST /schedules/tour/backfill", "history");

/// What a tour has found.
pub(super) struct Findings {
    /// The routes, JSON fields, SQL columns and metrics.
    pub(super) list: List,
    pub(super) failed_commands: Vec<FailedCommand>,
}

/// A command of the tour that has failed.
#[derive(Debug)]
pub struct FailedCommand {
    /// Its line in the tour.
    pub line: String,
    /// What it has printed.
    pub error: String,
}

/// Starts a cluster with work of every kind, and visits each line of the tour.
pub(super) async fn run(programs: Programs, released: &List) -> Findings {
    let nodes = Nodes::create(Shape::Split, programs).await;
    // A broker that never answers.
    let (_broker, broker) = listen().await;
    let mut variables = Work::start(&nodes).await.ids;
    variables.insert("awakeable".to_owned(), nodes.services.awakeable("awaiting"));
    variables.insert("broker".to_owned(), broker.to_string());
    variables.insert("folder".to_owned(), nodes.cluster.folder().display().to_string());
    let mut tour = Tour { nodes: &nodes, variables, list: List::default(), failed_commands: Vec::new() };
    tour.routes().await;
    tour.columns().await;
    let lines = read(&repository().join("tests/compatibility/src/interface/tour.txt"));
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    for line in lines.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let settling = line.strip_prefix("~ ");
        tour.visit(settling.unwrap_or(line)).await;
        while let Some(line) = settling
            && !tour.list.has_section_of(released, line)
            && Instant::now() < deadline
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
            tour.visit(line).await;
        }
    }
    Findings { list: tour.list, failed_commands: tour.failed_commands }
}

struct Tour<'a> {
    nodes: &'a Nodes,
    variables: BTreeMap<String, String>,
    list: List,
    failed_commands: Vec<FailedCommand>,
}

impl Tour<'_> {
    /// The documented routes of the admin API, and the prefixes under which it serves them.
    async fn routes(&mut self) {
        let cluster = &self.nodes.cluster;
        let document = Request::new("admin GET /openapi").check(cluster).await;
        for route in add_routes(&mut self.list, &document) {
            let request = Request::new(format!("admin {}", route.replace("{}", "unknown")));
            let answer = request.send(cluster).await;
            let is_unknown = answer.status == 405 || answer.status == 404 && answer.body.is_empty();
            if !is_unknown {
                self.list.add("admin routes", route);
            }
        }
    }

    async fn columns(&mut self) {
        let query = "select table_name, column_name, data_type from information_schema.columns \
                     where table_schema <> 'information_schema'";
        let response = Request::query(query).check(&self.nodes.cluster).await;
        for row in items(&response["rows"]) {
            let [table, column, kind] = ["table_name", "column_name", "data_type"].map(|name| text(&row[name]));
            self.list.add(&format!("sql {table}"), format!("{column} {kind}"));
        }
    }

    async fn metrics(&mut self) {
        let answer = Request::new("node GET /metrics").send(&self.nodes.cluster).await;
        for line in answer.expect_status(200).text().lines() {
            if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
                self.list.add("metrics", name_and_type);
            }
        }
    }

    /// Lists the status and the fields of the response to one line of the tour.
    async fn visit(&mut self, line: &str) {
        let (line, variable) = line.split_once(" -> ").unwrap_or((line, ""));
        let (line, expects_error) = line.strip_prefix("! ").map_or((line, false), |rest| (rest, true));
        let mut filled = line.to_owned();
        for (name, value) in &self.variables {
            filled = filled.replace(&format!("{{{name}}}"), value);
        }
        let words: Vec<&str> = filled.split(' ').collect();
        let (section, outcome) = match words[0] {
            "metrics" => return self.metrics().await,
            "wait" => return self.wait(words[1], words[2]).await,
            "abide" | "abidectl" => (line.to_owned(), self.command(&words).await),
            _ => {
                let section: Vec<&str> = line.split(' ').take(3).collect();
                (section.join(" "), self.request(&words, expects_error).await)
            }
        };
        match outcome {
            Ok((status, values)) => {
                self.list.add(&section, status);
                for value in &values {
                    add_fields(&mut self.list, &section, "", value);
                }
                if let Some((name, pointer)) = variable.split_once(' ') {
                    let value = values[0].pointer(pointer).expect("the field of a variable");
                    self.variables.insert(name.to_owned(), text(value).to_owned());
                }
            }
            // The release lacks this feature. If the current programs lack it, the comparison fails.
            Err(error) => {
                println!("{line}: {error}");
                if words[0].starts_with("abide") {
                    self.failed_commands.push(FailedCommand { line: line.to_owned(), error });
                }
            }
        }
    }

    async fn wait(&self, id: &str, status: &str) {
        let request = Request::new(format!("admin GET /invocations/{id}"));
        request.until(json!({ "status": status })).check(&self.nodes.cluster).await;
    }

    async fn command(&self, words: &[&str]) -> Result<(String, Vec<Value>), String> {
        let Nodes { cluster, programs, .. } = self.nodes;
        let arguments = [&words[1..], &["--json", "--yes"]].concat();
        let output = programs.run(Some(cluster), words[0], &arguments).await;
        if !output.status.success() {
            return Err(format!("{output:?}"));
        }
        Ok(("succeeds".to_owned(), json_values(&output.stdout)))
    }

    async fn request(&self, words: &[&str], expects_error: bool) -> Result<(String, Vec<Value>), String> {
        let mut request = Request::new(words[..3].join(" ")).header("accept", "application/json");
        if let Some(body) = json_values(words[3..].join(" ").as_bytes()).pop() {
            request = request.body(body);
        }
        let answer = request.send(&self.nodes.cluster).await;
        if answer.status.is_success() == expects_error {
            return Err(format!("{} {}", answer.status, answer.text()));
        }
        Ok((format!("status {}", answer.status.as_u16()), json_values(&answer.body)))
    }
}

/// Adds the path of each field. Fields that are not null also have their type.
fn add_fields(list: &mut List, section: &str, path: &str, value: &Value) {
    let is_enumeration = path.rsplit('.').next().is_some_and(|name| ENUMERATIONS.contains(&name));
    match value {
        Value::Null => {}
        Value::String(_) if is_enumeration => list.add(section, format!("{path} = {value}")),
        Value::String(_) => list.add(section, format!("{path}: string")),
        Value::Number(_) => list.add(section, format!("{path}: number")),
        Value::Bool(_) => list.add(section, format!("{path}: boolean")),
        Value::Array(_) | Value::Object(_) => {}
    }
    for item in items(value) {
        add_fields(list, section, &format!("{path}[]"), item);
    }
    for (name, field) in fields(value) {
        if (section, name.as_str()) == BY_CHANCE {
            continue;
        }
        list.add(section, format!("{path}.{name}"));
        add_fields(list, section, &format!("{path}.{name}"), field);
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a text"))
}
