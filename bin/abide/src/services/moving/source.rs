//! The Restate server from which services move. Start at [`Source::open`].

use jiff::Timestamp;
use reqwest::{Method, Response, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::group::Service;
use crate::cli::{MoveServices, Target};
use crate::failure::{Api, Failure};
use crate::server::{Server, Spool, base, quote, retry};

/// Requests that are sent to the source at the same time.
pub(super) const REQUESTS_MAX: usize = 32;

/// A row that has only the column `id`.
#[derive(Deserialize)]
pub(super) struct Id {
    pub(super) id: String,
}

/// The server, and the services that its queries are about.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) server: Server,
    /// A list for SQL, in parentheses.
    pub(super) services: String,
}

impl Source {
    /// Fails unless the server is a Restate that can pause queues.
    pub(super) async fn open(options: &MoveServices) -> Result<Self, Failure> {
        let target = options.source.target();
        let admin = Self { server: Server::new(&target)?, services: String::new() };
        let version = admin.get("/version").await?;
        if version.get("release").is_some() {
            return Err(Failure::Negative {
                message: "the source is a cluster of Abide".to_owned(),
                hint: Some(
                    "set `--from` to Restate; `abide state copy` copies state between any two servers".to_owned(),
                ),
            });
        }
        if admin.count("information_schema.columns where table_name = 'sys_vqueue_meta'").await? == 0 {
            return Err(lacks_queues());
        }
        let ingress = match &options.from_ingress {
            Some(ingress) => ingress.clone(),
            None => ingress_beside(&target.admin, version["ingress_endpoint"].as_str())?,
        };
        Ok(Self { server: Server::new(&Target { ingress, ..target })?, ..admin })
    }

    pub(super) fn of(&self, services: &[Service]) -> Self {
        let names = Vec::from_iter(services.iter().map(|service| quote(&service.name)));
        Self { server: self.server.clone(), services: format!("({})", names.join(", ")) }
    }

    /// The end of a query for the invocations of the services.
    pub(super) fn invocations(&self, condition: &str) -> String {
        format!("sys_invocation_status where target_service_name in {} and {condition}", self.services)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, Failure> {
        self.server.persistently(Method::GET, path, None).await.map_err(at_source)
    }

    pub(super) async fn change(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response, Failure> {
        retry(|| self.server.admin(method.clone(), path, body)).await.map_err(at_source)
    }

    pub(super) async fn rows<Row: DeserializeOwned>(&self, query: &str) -> Result<Vec<Row>, Failure> {
        retry(|| self.server.rows(query)).await.map_err(at_source)
    }

    pub(super) async fn spool<Row: DeserializeOwned>(&self, query: &str) -> Result<Spool<Row>, Failure> {
        Spool::of(&self.server, query).await.map_err(at_source)
    }

    /// `from` is what follows that word in a query.
    pub(super) async fn count(&self, from: &str) -> Result<usize, Failure> {
        self.server.count(from).await.map_err(at_source)
    }

    /// When the last retained invocation of the services has ended that has run.
    pub(super) async fn last_end(&self) -> Result<Option<Timestamp>, Failure> {
        #[derive(Deserialize)]
        struct Row {
            at: Option<Timestamp>,
        }
        let query = format!(
            "select max(completed_at) as at from {}",
            self.invocations("status = 'completed' and running_at is not null")
        );
        Ok(self.rows::<Row>(&query).await?.pop().and_then(|row| row.at))
    }
}

/// A server often advertises a host that only it can resolve, so this takes just the port.
fn ingress_beside(admin: &str, advertised: Option<&str>) -> Result<String, Failure> {
    let port = advertised.and_then(|url| Url::parse(url).ok()?.port_or_known_default());
    let first = admin.split(',').next().unwrap_or(admin);
    let mut url = Url::parse(&base(first, 9070)?).ok();
    let is_known = url.as_mut().zip(port).is_some_and(|(url, port)| url.set_port(Some(port)).is_ok());
    url.filter(|_| is_known).map(String::from).ok_or_else(|| Failure::Usage {
        message: "Restate advertises no ingress".to_owned(),
        hint: "set `--from-ingress`".to_owned(),
    })
}

pub(super) fn lacks_queues() -> Failure {
    Failure::Negative {
        message: "this Restate has no virtual queues, so it cannot hold its delayed calls during a move".to_owned(),
        hint: Some("upgrade it to 1.8 or later first".to_owned()),
    }
}

/// The hints of other failures are about Abide.
pub(super) fn at_source(failure: Failure) -> Failure {
    let hint = match &failure {
        Failure::Unreachable { api: Api::Ingress, .. } => "set `--from-ingress` to the ingress of Restate",
        _ if failure.has_status(404) => "check `--from`, and the names of the services",
        _ => "check `--from`, `--from-token` and `--from-cacert`, then repeat the command",
    };
    Failure::Negative { message: format!("Restate: {failure}"), hint: Some(hint.to_owned()) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_ingress_has_the_host_of_the_admin_api_and_the_advertised_port() {
        let found = ingress_beside("restate:9070", Some("http://127.0.0.1:8081/")).unwrap();
        assert_eq!(found, "http://restate:8081/");
        assert!(ingress_beside("restate:9070", None).is_err());
    }
}
