//! Who may use a route. Each route declares a [`Policy`], from which [`Policy::permission`] derives what a request needs.

use abide_access::{Action, Handler, Target};
use http::Method;

/// The rule of a route. Reading always needs [`Action::View`], and the variant says what other methods need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    /// No credentials. Load balancers and tools check the node before they have any.
    Open,
    /// The health or the metrics of the cluster. They need a token only where all requests do.
    Monitor,
    /// No method changes anything.
    View(Subject),
    Deploy(Subject),
    Operate(Subject),
}

/// What a grant has to cover for a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject {
    /// Everything.
    Cluster,
    /// Nothing, because the response is a static document or describes the sender.
    Document,
    /// The `{service}` in the path, or only its `{handler}` if the path has one.
    Service,
    /// The `{service}` in the path. A grant in any of its scopes may read it.
    Definition,
    /// The state of the `{service}` in the path.
    State,
    /// The `{invocation_id}` in the path.
    Invocation,
    /// Each thing that the request names or finds. The route checks them.
    Each,
    /// Like [`Self::Each`] for reading, and like [`Self::Cluster`] for changes.
    Listed,
}

/// What a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission<'a> {
    /// Everyone. Load balancers and tools check the node before they have credentials.
    Open,
    /// Those who may do this.
    For(Action, Resource<'a>),
}

/// What a request reads or changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource<'a> {
    /// A service or one of its handlers. All other things belong to [`Target::Cluster`].
    Known(Target<'a>),
    /// The state of this service. The scope is in the query or the body, so the route checks limited grants: see
    /// [`crate::authorize::allow_object`].
    State(&'a str),
    /// The handlers and settings of this service, which a grant in any scope may read.
    Definition(&'a str),
    /// The invocation with this ID.
    Invocation(&'a str),
    /// Several things. The route checks each of them, or returns only those that the sender may read: see
    /// [`crate::authorize::Readable`].
    Each,
}

impl Policy {
    /// What a request needs whose `path` has matched `route`, such as `/services/Checkout` and `/services/{service}`.
    pub(crate) fn permission<'a>(self, method: &Method, route: &str, path: &'a str) -> Permission<'a> {
        let (change, subject) = match self {
            Self::Open => return Permission::Open,
            Self::Monitor => return Permission::For(Action::Monitor, Resource::Known(Target::Cluster)),
            Self::View(subject) => (Action::View, subject),
            Self::Deploy(subject) => (Action::Deploy, subject),
            Self::Operate(subject) => (Action::Operate, subject),
        };
        let action = if method.is_safe() { Action::View } else { change };
        let parameter = |name: &str| {
            let mut segments = route.split('/').zip(path.split('/'));
            segments.find_map(|(pattern, segment)| (pattern == name).then_some(segment))
        };
        let service = parameter("{service}");
        let resource = match subject {
            Subject::Document => Some(Resource::Known(Target::Anything)),
            Subject::Definition if action == Action::View => service.map(Resource::Definition),
            Subject::Service | Subject::Definition => service.map(|service| {
                Resource::Known(Target::Handler(Handler { service, handler: parameter("{handler}"), scope: None }))
            }),
            Subject::State => service.map(Resource::State),
            Subject::Invocation => parameter("{invocation_id}").map(Resource::Invocation),
            Subject::Each => Some(Resource::Each),
            Subject::Listed if action == Action::View => Some(Resource::Each),
            Subject::Listed | Subject::Cluster => None,
        };
        // A route without the parameter of its subject needs the widest grant too.
        Permission::For(action, resource.unwrap_or(Resource::Known(Target::Cluster)))
    }
}
