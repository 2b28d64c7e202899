//! Registers the services at a URL, and registers them again when they change.
//!
//! An open connection shows when the service stops, without requests that would appear in its log. Start at [`watch`].

use std::time::Duration;

use abide_admin_types::error::ErrorCode;
use abide_admin_types::services::ServiceMetadata;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::sync::mpsc::Sender;

use super::event::{Event, Registered};
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;
use crate::server::Server;
use crate::services::handler_names;

/// Pause between two attempts to connect to a service or to register it.
const RETRY: Duration = Duration::from_millis(250);
/// Some services load new code without a restart. Their handlers are compared after this time.
const COMPARE: Duration = Duration::from_secs(10);

/// Watches a service until the receiver is closed.
pub(super) async fn watch(server: Server, endpoint: Endpoint, events: Sender<Event>) {
    let mut service = Service { server, endpoint, events, registered: None, reported: None };
    while service.follow().await.is_ok() {}
}

/// The receiver of events is closed.
struct Closed;

struct Service {
    server: Server,
    endpoint: Endpoint,
    events: Sender<Event>,
    /// The services as they were registered.
    registered: Option<Vec<ServiceMetadata>>,
    /// The last problem, which is reported once.
    reported: Option<Event>,
}

impl Service {
    /// Registers the service if it has changed, and waits until it can have changed again.
    async fn follow(&mut self) -> Result<(), Closed> {
        let Some(mut connection) = self.endpoint.connect().await else {
            self.problem(Event::ServiceDown { url: self.shown_url() }).await?;
            tokio::time::sleep(RETRY).await;
            return Ok(());
        };
        loop {
            if let Err(failure) = self.register().await? {
                let has_wrong_path = failure.has_code(ErrorCode::EndpointPathUnknown);
                self.problem(Event::NotRegistered {
                    url: self.shown_url(),
                    error: failure.to_string(),
                    has_wrong_path,
                })
                .await?;
                tokio::time::sleep(RETRY).await;
                return Ok(());
            }
            if tokio::time::timeout(COMPARE, closed(&mut connection)).await.is_ok() {
                // A dying process can close this connection before its port. A discovery would then wait for its
                // successor.
                tokio::time::sleep(RETRY).await;
                return Ok(());
            }
        }
    }

    /// Compares the services with the registered ones, and replaces those if they differ.
    async fn register(&mut self) -> Result<Result<(), Failure>, Closed> {
        let found = match self.endpoint.discover(&self.server).await {
            Ok(found) => found,
            Err(failure) => return Ok(Err(failure)),
        };
        if self.registered.as_ref() != Some(&found) {
            if let Err(failure) = self.endpoint.register(&self.server).await {
                return Ok(Err(failure));
            }
            let services =
                found.iter().map(|service| Registered { name: service.name.clone(), handlers: handler_names(service) });
            let event = Event::Registered { url: self.shown_url(), services: services.collect() };
            self.events.send(event).await.map_err(|_| Closed)?;
            self.registered = Some(found);
        } else if self.reported.is_some() {
            let event = Event::ServiceUp { url: self.shown_url() };
            self.events.send(event).await.map_err(|_| Closed)?;
        }
        self.reported = None;
        Ok(Ok(()))
    }

    async fn problem(&mut self, event: Event) -> Result<(), Closed> {
        if self.reported.as_ref() == Some(&event) {
            return Ok(());
        }
        self.reported = Some(event.clone());
        self.events.send(event).await.map_err(|_| Closed)
    }

    fn shown_url(&self) -> String {
        self.endpoint.base().to_owned()
    }
}

/// Waits until the peer closes the connection. It can send data first, such as the settings of HTTP/2.
async fn closed(connection: &mut TcpStream) {
    let mut ignored = [0; 256];
    while let Ok(1..) = connection.read(&mut ignored).await {}
}
