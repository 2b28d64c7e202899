//! The sender of a request. Start at [`Sender`].

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use abide_audit::Event;
use abide_types::InvocationTarget;
use http::{HeaderMap, Method, Uri, header};

use crate::denied::Denied;
use crate::grant::Grant;
use crate::role::Action;
use crate::target::{Handler, Target};
use crate::tokens::{Token, credentials_in, is_token};
use crate::trust::Untrusted;

/// Maximum number of characters of a path in the audit log.
const PATH_CHARS_MAX: usize = 300;

/// Identity providers limit subjects to 255 characters. Longer names are truncated.
const CLIENT_BYTES_MAX: usize = 255;

/// The sender of a request.
#[derive(Debug, Clone)]
pub struct Sender {
    pub(crate) identity: Identity,
    pub(crate) standing: Standing,
    /// `None` if the request is not checked.
    pub(crate) request: Option<Requested>,
}

/// What the place from which a request comes counts for, unless tokens are required.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Standing {
    Trusted,
    Untrusted(Untrusted),
    /// Not examined, because each peer may do what the request asks for.
    Unchecked,
}

impl Standing {
    pub(crate) const fn allows(self, action: Action) -> bool {
        matches!(self, Self::Trusted) || matches!(action, Action::Call | Action::Monitor)
    }
}

/// What the audit log shows of a request.
#[derive(Debug, Clone)]
pub(crate) struct Requested {
    /// `None` for Unix sockets.
    pub(crate) client: Option<SocketAddr>,
    pub(crate) method: Method,
    pub(crate) uri: Uri,
}

/// Who sends a request.
#[derive(Debug, Clone)]
pub(crate) enum Identity {
    /// A program that needs no token. The text says why, such as `socket` or `operator`.
    Trusted(&'static str),
    /// The owner of a valid token.
    Token(Arc<Owner>),
    /// Without a valid token.
    Unknown(Denied),
}

impl From<Result<Arc<Owner>, Denied>> for Identity {
    fn from(owner: Result<Arc<Owner>, Denied>) -> Self {
        owner.map_or_else(Self::Unknown, Self::Token)
    }
}

/// What is known about the owner of a token.
#[derive(Debug, Default)]
pub(crate) struct Owner {
    /// The name of the token, or the subject of an identity provider.
    pub(crate) name: String,
    /// The identity provider. `None` for a token of the cluster.
    pub(crate) issuer: Option<String>,
    pub(crate) grants: Vec<Grant>,
    pub(crate) expires_at_ms: Option<u64>,
    /// Requests in progress keep the owner.
    pub(crate) is_revoked: AtomicBool,
}

impl PartialEq for Owner {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.grants == other.grants && self.expires_at_ms == other.expires_at_ms
    }
}

/// Milliseconds since the epoch.
pub(crate) fn now() -> u64 {
    let now = abide_clock::time_of_day().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}

impl Sender {
    /// A sender without a token, at an address that is not trusted.
    pub const fn unchecked() -> Self {
        Self { identity: Identity::Unknown(Denied::NoToken), standing: Standing::Unchecked, request: None }
    }

    /// The name of the token, or the subject of an identity provider. `None` without a valid token.
    pub fn client(&self) -> Option<&str> {
        let name = &self.owner()?.name;
        Some(&name[..name.floor_char_boundary(CLIENT_BYTES_MAX)])
    }

    /// The identity provider that has issued the token.
    pub fn issuer(&self) -> Option<&str> {
        self.owner()?.issuer.as_deref()
    }

    /// When the token ends, in milliseconds since the epoch.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.owner()?.expires_at_ms
    }

    pub(crate) fn owner(&self) -> Option<&Owner> {
        match &self.identity {
            Identity::Token(owner) => Some(owner),
            Identity::Trusted(_) | Identity::Unknown(_) => None,
        }
    }

    /// Removes the token from the headers of the request, because handlers could use it. Other credentials are
    /// meant for them.
    pub fn remove_token(&self, headers: &mut HeaderMap) {
        let is_valid = matches!(self.identity, Identity::Token(_));
        if is_valid || credentials_in(headers).is_some_and(|credentials| is_token(&credentials)) {
            headers.remove(header::AUTHORIZATION);
        }
    }

    /// Whether the sender may do something only with some services, handlers or scopes.
    pub fn is_limited(&self, action: Action) -> bool {
        match &self.identity {
            Identity::Trusted(_) | Identity::Unknown(_) => false,
            Identity::Token(owner) => {
                owner.allows(action, &Target::Anything) && !owner.allows(action, &Target::Cluster)
            }
        }
    }

    /// Whether a grant of the sender covers a service or a part of it, with any role.
    pub fn has_grant_for(&self, service: &str) -> bool {
        match &self.identity {
            Identity::Trusted(_) => true,
            Identity::Token(owner) => {
                let mut services = owner.grants.iter().filter(|grant| grant.is_for_services()).map(Grant::service);
                services.any(|named| named.is_none_or(|named| named == service))
            }
            Identity::Unknown(_) => false,
        }
    }

    /// Checks that the sender may still serve a name as a runner, in any mode.
    ///
    /// # Errors
    /// Its token was revoked, has expired or lacks the grant.
    pub fn may_serve(&self, name: &str) -> Result<(), Denied> {
        self.identity.allows(Action::Serve, &Target::Runners(name))
    }

    /// Whether the sender may do something with an invocation, in any mode. See [`Handler::of_invocation`].
    pub fn may_in(&self, action: Action, target: &InvocationTarget, tenant: Option<&str>) -> bool {
        let target = Target::Handler(Handler::of_invocation(target, tenant));
        self.identity.allows(action, &target).is_ok()
    }

    /// The event for the audit log.
    pub(crate) fn event(&self, result: String) -> Event {
        let request = self.request.as_ref();
        let client = request.and_then(|request| request.client);
        let action = request.map(|request| {
            let path: String = request.uri.path().chars().take(PATH_CHARS_MAX).collect();
            format!("{} {path}", request.method)
        });
        Event {
            sender: match &self.identity {
                Identity::Trusted(reason) => (*reason).to_owned(),
                Identity::Token(owner) => owner.to_string(),
                Identity::Unknown(_) => "anonymous".to_owned(),
            },
            client: client.map(|client| client.to_string()).unwrap_or_default(),
            action: action.unwrap_or_default(),
            result,
        }
    }
}

impl Identity {
    pub(crate) fn allows(&self, action: Action, target: &Target<'_>) -> Result<(), Denied> {
        match self {
            Self::Trusted(_) => Ok(()),
            Self::Unknown(denied) => Err(denied.clone()),
            Self::Token(owner) if owner.has_expired() => Err(Denied::ExpiredToken),
            Self::Token(owner) if owner.is_revoked.load(Ordering::Relaxed) => Err(Denied::InvalidToken),
            Self::Token(owner) if owner.allows(action, target) => Ok(()),
            Self::Token(owner) => Err(owner.missing(action, target)),
        }
    }
}

impl fmt::Display for Owner {
    /// The sender in the audit log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.issuer {
            Some(issuer) => write!(formatter, "{} of {issuer}", self.name),
            None => write!(formatter, "token {}", self.name),
        }
    }
}

impl Owner {
    /// The owner of a token of the cluster.
    pub(crate) fn new(token: &Token) -> Self {
        let grants = token.roles.iter().filter_map(|grant| grant.parse().ok());
        Self {
            name: token.name.clone(),
            issuer: None,
            grants: grants.collect(),
            expires_at_ms: token.expires_at_ms,
            is_revoked: AtomicBool::default(),
        }
    }

    /// The token was deleted or has other grants now.
    pub(crate) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Relaxed);
    }

    /// Whether the token is still valid. Streams can outlive it.
    /// Reads the clock only for a token that can expire.
    fn has_expired(&self) -> bool {
        self.expires_at_ms.is_some_and(|expires_at| expires_at <= now())
    }

    pub(crate) fn is_valid_at(&self, now: u64) -> bool {
        self.expires_at_ms.is_none_or(|expires| now < expires)
    }

    /// The error that names the smallest sufficient grant.
    pub(crate) fn missing(&self, action: Action, target: &Target<'_>) -> Denied {
        Denied::MissingGrant { name: self.name.clone(), grant: format!("{}{target}", action.least_role()) }
    }

    pub(crate) fn allows(&self, action: Action, target: &Target<'_>) -> bool {
        self.grants.iter().any(|grant| grant.allows(action, target))
    }
}
