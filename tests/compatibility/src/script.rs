//! Requests with their expected responses. A recording stores those that finish its work as a [`Script`].

use std::collections::BTreeMap;

use abide_test_cluster::observe::eventually;
use abide_test_cluster::{Answer, Cluster};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// How a later version finishes recorded work.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Script {
    /// The requests, in their order.
    pub(crate) requests: Vec<Request>,
    /// The steps that have not been recorded. Each must run once, and no other step may run.
    pub(crate) steps: Vec<String>,
}

/// A request to the first node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Request {
    /// The port (`admin`, `ingress` or `node`), the method and the path, separated by spaces.
    line: String,
    headers: BTreeMap<String, String>,
    body: Option<Value>,
    /// The expected status. `None` accepts any success.
    status: Option<u16>,
    /// The expected body. Its objects may have additional fields.
    response: Option<Value>,
    /// Repeat the request until the response is the expected one.
    polls: bool,
}

impl Request {
    pub(crate) fn new(line: impl Into<String>) -> Self {
        Self { line: line.into(), ..Self::default() }
    }

    /// An SQL query that is repeated until it returns these rows.
    pub(crate) fn rows(query: &str, rows: Value) -> Self {
        Self::query(query).until(json!({ "rows": rows }))
    }

    pub(crate) fn query(query: &str) -> Self {
        Self::new("admin POST /query").header("accept", "application/json").body(json!({ "query": query }))
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.insert(name.to_owned(), value.to_owned());
        self
    }

    pub(crate) fn body(mut self, body: impl Serialize) -> Self {
        self.body = Some(json!(body));
        self.header("content-type", "application/json")
    }

    pub(crate) fn returns(mut self, response: impl Serialize) -> Self {
        self.response = Some(json!(response));
        self
    }

    pub(crate) fn fails(mut self, status: u16, message: &str) -> Self {
        self.status = Some(status);
        self.returns(json!({ "message": message }))
    }

    /// Repeats the request until it succeeds. A new cluster of a release up to 0.8.0 enables its features some
    /// time after its start.
    pub(crate) fn once_enabled(mut self) -> Self {
        self.polls = true;
        self
    }

    pub(crate) fn until(mut self, response: impl Serialize) -> Self {
        self.polls = true;
        self.returns(response)
    }

    /// Sends the request and returns the body of the response. Panics if that is not the expected one.
    pub(crate) async fn check(&self, cluster: &Cluster) -> Value {
        eventually(&self.line, async || {
            let answer = self.send(cluster).await;
            let status = answer.status;
            let has_status = self.status.map_or(status.is_success(), |expected| status == expected);
            let body = answer.json();
            if has_status && self.response.iter().all(|part| contains(&body, part)) {
                return Ok(body);
            }
            let error = format!("{self:?} returned {status} {body}");
            assert!(self.polls, "{error}");
            Err(error)
        })
        .await
    }

    /// Sends the request once.
    pub(crate) async fn send(&self, cluster: &Cluster) -> Answer {
        let words: Vec<&str> = self.line.split(' ').collect();
        let (base, method, path) = match words[..] {
            ["admin", method, path] => (cluster.admin(0), method, path),
            ["ingress", method, path] => (cluster.ingress(0), method, path),
            ["node", method, path] => (format!("http://{}", cluster.node_address(0)), method, path),
            _ => panic!("invalid request '{}'", self.line),
        };
        let method: http::Method = method.parse().expect("a method");
        let headers = self.headers.iter();
        let headers: Vec<(&str, &str)> = headers.map(|(name, value)| (&**name, &**value)).collect();
        let body = self.body.as_ref().map(Value::to_string).unwrap_or_default();
        let url = format!("{base}{path}");
        let answer = cluster.api().request(method, &url, &headers, body).await;
        answer.unwrap_or_else(|error| panic!("{self:?}: {error:?}"))
    }
}

pub(crate) fn has_status(id: &str, status: &str) -> Request {
    Request::new(format!("admin GET /invocations/{id}")).until(json!({ "status": status }))
}

pub(crate) fn operation(id: &str, operation: &str) -> Request {
    Request::new(format!("admin PATCH /invocations/{id}/{operation}"))
}

pub(crate) fn attach(id: &str) -> Request {
    Request::new(format!("ingress GET /restate/attach/{id}"))
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a text")).to_owned()
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(name, part)| contains(&whole[name], part)),
        (Value::Array(all), Value::Array(parts)) => {
            all.len() == parts.len() && all.iter().zip(parts).all(|(whole, part)| contains(whole, part))
        }
        _ => whole == part,
    }
}
