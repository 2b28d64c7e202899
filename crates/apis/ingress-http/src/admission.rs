//! The only place that refuses a party because it holds too many of the node's connections or waiting requests.
//!
//! A request counts from its arrival to its answer, whatever its invocation does meanwhile. One whose client has left
//! counts no longer. [`Room`] has the rule. Start at [`Admission::enter`].

use std::sync::Arc;
use std::time::Instant;

use abide_listener::{ConnectionLimit, Parties, Room, Share, UnchargedConnection};
use abide_partition_client::streams::StreamPath;
use abide_schema::ResolvedHandler;
use abide_types::InvocationId;
use http::Version;
use http::request::Parts;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::plan::Callee;

/// How a request uses the room. Each kind has parties of its own, so that a tenant whose calls are refused can still
/// send, and can still get the results of accepted calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    /// It waits for the result of a new invocation.
    Call,
    /// It waits for the result of an accepted one.
    Attach,
    /// It waits for the appends to a stream.
    Follow,
    /// It waits only for its body and a commit, as a send does.
    Brief,
}

/// The parties of a call or send.
pub(crate) fn parties_of(callee: &Callee<'_>, kind: Kind) -> Parties {
    parties_of_target(callee.handler, callee.scope.as_deref(), callee.key.as_deref(), kind)
}

/// The scope or the key of an invocation, its handler, and its deployment.
pub(crate) fn parties_of_target(
    handler: &ResolvedHandler,
    scope: Option<&str>,
    key: Option<&str>,
    kind: Kind,
) -> Parties {
    let service = handler.service.as_str();
    let name = handler.handler.as_str();
    let narrow = match (scope, key) {
        (Some(scope), _) => ("scope", "", scope),
        (None, Some(key)) => ("key", service, key),
        (None, None) => ("handler", service, name),
    };
    Parties::new((kind, narrow), (kind, service, name), (kind, handler.deployment))
}

/// The parties of a request of which only the id is known. The invocations of a scope or a key have the same partition
/// key, but so do those of different handlers of a plain service.
pub(crate) fn parties_of_id(id: InvocationId, kind: Kind) -> Parties {
    Parties::new((kind, id.partition_key()), (kind, "unknown"), (kind, "unknown"))
}

/// The scope or the key of a stream, its service, and all streams.
pub(crate) fn parties_of_stream(path: &StreamPath, kind: Kind) -> Parties {
    let narrow = match &path.scope {
        Some(scope) => ("streams in scope", "", scope),
        None => ("streams of key", path.service.as_str(), &path.key),
    };
    Parties::new((kind, narrow), (kind, "streams", &path.service), (kind, "streams"))
}

/// The connections of the ingress, and the memory for requests that wait in streams of HTTP/2.
pub(crate) struct Admission {
    limit: ConnectionLimit,
    connections: Room,
    free_streams: Arc<Semaphore>,
    streams: Room,
}

/// A request's share of the connections and streams, until it is dropped.
#[derive(Default)]
pub(crate) struct Permit {
    _share: Share,
    _stream: Option<OwnedSemaphorePermit>,
}

impl Admission {
    pub(crate) fn new(limit: ConnectionLimit, streams_max: usize) -> Self {
        Self {
            connections: Room::new(limit.max()),
            limit,
            free_streams: Arc::new(Semaphore::new(streams_max)),
            streams: Room::new(streams_max),
        }
    }

    /// `None` if one of the parties of the request holds too much.
    pub(crate) fn enter(&self, request: &Parts, kind: Kind, parties: impl Fn(Kind) -> Parties) -> Option<Permit> {
        let take_connection = || self.connections.enter(1, self.limit.free(), || parties(kind));
        if request.version < Version::HTTP_2 {
            return Some(Permit { _share: take_connection()?, _stream: None });
        }
        let connection = request.extensions.get::<UnchargedConnection>();
        if connection.is_some_and(|connection| !connection.charge(take_connection)) {
            return None;
        }
        if kind == Kind::Brief {
            return Some(Permit::default());
        }
        let stream = Arc::clone(&self.free_streams).try_acquire_owned().ok()?;
        let free = self.free_streams.available_permits();
        Some(Permit { _share: self.streams.enter(1, free, || parties(kind))?, _stream: Some(stream) })
    }

    /// Counts the connection of a request whose parties have to be looked up first. All of these are one party, so that
    /// a burst of them leaves connections to others. `None` if they hold too many.
    pub(crate) fn enter_lookup(&self, request: &Parts) -> Option<Share> {
        let is_counted =
            request.version >= Version::HTTP_2 && request.extensions.get::<UnchargedConnection>().is_none();
        if is_counted {
            return Some(Share::default());
        }
        self.connections.enter(1, self.limit.free(), || Parties::only("lookups"))
    }

    /// Whether so many requests are open that their parties count.
    pub(crate) fn is_counting(&self) -> bool {
        self.connections.is_counting(self.limit.free())
            || self.streams.is_counting(self.free_streams.available_permits())
    }

    /// Lets the status of the node report a refusal.
    pub(crate) fn note_refusal(&self) {
        self.limit.on_refused(Instant::now());
    }
}
