//! Decides whether a request is allowed. Start at [`AccessControl::allow`].

use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use abide_audit::{AuditLog, Kind};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, header};
use metrics::Counter;
use parking_lot::RwLock;

use crate::denied::Denied;
use crate::grant::Grant;
use crate::identity::{Identity, Owner, Requested, Sender, Standing, now};
use crate::issuers::{Issuers, TrustedIssuer};
use crate::jwt::IssuerOutage;
use crate::role::Action;
use crate::target::Target;
use crate::tokens::{Hash, Tokens, credentials_in, hash, is_token, parse_hash};
use crate::trust::{PortKind, TrustedPeers, Untrusted};
use crate::visible::Visible;

/// Whether requests need a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// [`TrustedPeers`] need none. Others need one for more than calls and monitoring.
    Off,
    /// Like [`Self::Off`], but also counts the requests that [`Self::Required`] would reject.
    Watch,
    /// Requests without one are rejected, whatever their address is.
    Required,
}

/// Completes with `true` when the tokens are current, or with `false` if this node cannot find out.
pub type Refreshed<'a> = Pin<Box<dyn Future<Output = bool> + Send + 'a>>;

/// Makes sure that this node knows all tokens.
pub trait RefreshTokens: Send + Sync {
    /// Waits until [`AccessControl::set_tokens`] has received all tokens that were created before the call, or until a
    /// deadline.
    fn refresh(&self) -> Refreshed<'_>;
}

/// The tokens of the cluster, as this node knows them.
pub struct AccessControl {
    mode: Mode,
    trusted: Arc<TrustedPeers>,
    known: RwLock<Arc<HashMap<Hash, Arc<Owner>>>>,
    refresh: Option<Arc<dyn RefreshTokens>>,
    issuers: Issuers,
    refused: Counter,
    audit: AuditLog,
}

impl AccessControl {
    /// Creates access control without tokens.
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            trusted: Arc::default(),
            known: RwLock::default(),
            refresh: None,
            issuers: Issuers::default(),
            refused: metrics::counter!("abide_access_refused_total"),
            audit: AuditLog::default(),
        }
    }

    /// Trusts more peers than this machine.
    #[must_use]
    pub fn with_trusted(self, trusted: Arc<TrustedPeers>) -> Self {
        Self { trusted, ..self }
    }

    /// Records changes and refusals.
    #[must_use]
    pub fn with_audit(self, audit: AuditLog) -> Self {
        Self { audit, ..self }
    }

    /// Refreshes the tokens before an unknown one is refused. Another node may just have created it.
    #[must_use]
    pub fn with_refresh(self, refresh: Arc<dyn RefreshTokens>) -> Self {
        Self { refresh: Some(refresh), ..self }
    }

    /// Also accepts tokens of identity providers.
    #[must_use]
    pub fn with_issuers(self, trusted: Vec<TrustedIssuer>) -> Self {
        let issuers = Issuers::new(trusted);
        Self { issuers, ..self }
    }

    /// Whether [`Sender::unchecked`] can stand for the sender of a request, because nothing depends on who that is.
    pub fn needs_no_check(&self, action: Action, headers: &HeaderMap) -> bool {
        self.mode == Mode::Off && action == Action::Call && !headers.contains_key(header::AUTHORIZATION)
    }

    /// Replaces all tokens.
    pub fn set_tokens(&self, tokens: &Tokens) {
        let mut known = self.known.write();
        let next = tokens.tokens.iter().filter_map(|token| {
            let hash = parse_hash(&token.sha256)?;
            let owner = Owner::new(token);
            let same = known.get(&hash).filter(|known| ***known == owner);
            Some((hash, same.map_or_else(|| Arc::new(owner), Arc::clone)))
        });
        let next: HashMap<_, _> = next.collect();
        for (hash, owner) in known.iter() {
            if !next.get(hash).is_some_and(|next| Arc::ptr_eq(next, owner)) {
                owner.revoke();
            }
        }
        *known = Arc::new(next);
    }

    /// The identity providers whose keys this node has failed to read the last time.
    pub fn issuer_outages(&self) -> Vec<IssuerOutage> {
        self.issuers.outages()
    }

    /// Finds out who sends a request. `trusted_as` says why a client needs no token in any mode, if it does not.
    pub async fn identify(
        &self,
        request: &Parts,
        port: PortKind,
        client: Option<SocketAddr>,
        trusted_as: Option<&'static str>,
    ) -> Sender {
        let checked = self.trusted.check(client, &request.headers, port);
        // The permissions of a socket say nothing about the clients of a proxy that has opened it.
        let trusted_as = trusted_as.filter(|_| checked != Err(Untrusted::Proxy(None)));
        Sender {
            identity: match trusted_as {
                Some(reason) => Identity::Trusted(reason),
                None => self.identify_at(&request.headers, now()).await,
            },
            standing: checked.map_or_else(Standing::Untrusted, |()| Standing::Trusted),
            request: Some(Requested { client, method: request.method.clone(), uri: request.uri.clone() }),
        }
    }

    /// Checks and records the handshake of a runner, which needs a token in any mode.
    ///
    /// # Errors
    /// The runner must be rejected.
    pub async fn admit_runner(
        &self,
        headers: &HeaderMap,
        client: Option<SocketAddr>,
        name: &str,
    ) -> Result<Sender, Denied> {
        // A runner gives up for good when its token is invalid, so this node must be sure of that.
        let is_unknown = credentials_in(headers)
            .is_some_and(|credentials| is_token(&credentials) && !self.known.read().contains_key(&hash(&credentials)));
        let identity = match &self.refresh {
            Some(refresh) if is_unknown && !refresh.refresh().await => Identity::Unknown(Denied::Unchecked),
            _ => self.identify_at(headers, now()).await,
        };
        let uri = format!("/{name}").parse().unwrap_or_default();
        let request = Some(Requested { client, method: Method::CONNECT, uri });
        let sender = Sender { identity, standing: Standing::Unchecked, request };
        if let Err(denied) = sender.may_serve(name) {
            self.refused.increment(1);
            self.audit.record(Kind::Refusal, sender.event(format!("refused: {denied}")));
            return Err(denied);
        }
        self.record_change(&sender, StatusCode::OK);
        Ok(sender)
    }

    async fn identify_at(&self, headers: &HeaderMap, now: u64) -> Identity {
        let Some(credentials) = credentials_in(headers) else {
            return Identity::Unknown(Denied::NoToken);
        };
        if !is_token(&credentials) {
            let owner = self.issuers.identify(&credentials, now).await;
            // Credentials of other issuers are meant for a handler.
            return owner.unwrap_or(Err(Denied::NoToken)).into();
        }
        match self.owner(&hash(&credentials)).await {
            Some(owner) if owner.is_valid_at(now) => Identity::Token(owner),
            Some(_) => Identity::Unknown(Denied::ExpiredToken),
            None => Identity::Unknown(Denied::InvalidToken),
        }
    }

    async fn owner(&self, token: &Hash) -> Option<Arc<Owner>> {
        let find = || self.known.read().get(token).cloned();
        let found = find();
        match &self.refresh {
            Some(refresh) if found.is_none() => {
                refresh.refresh().await;
                find()
            }
            _ => found,
        }
    }

    /// Checks whether the sender of a request may do something. Every decision about access is made here.
    ///
    /// # Errors
    /// The request must be rejected.
    pub fn allow(&self, sender: &Sender, action: Action, target: &Target<'_>) -> Result<(), Denied> {
        let needs_no_token = self.needs_no_token(sender, action);
        if needs_no_token && self.mode == Mode::Off {
            return Ok(());
        }
        let denied = match (sender.identity.allows(action, target), sender.standing) {
            (Ok(()), _) => return Ok(()),
            (Err(Denied::NoToken), Standing::Untrusted(peer)) if !needs_no_token && self.mode != Mode::Required => {
                Denied::Untrusted { peer, role: action.least_role() }
            }
            (Err(denied), _) => denied,
        };
        self.refused.increment(1);
        let outcome = if needs_no_token { "allowed" } else { "refused" };
        let event = sender.event(format!("{outcome}: {denied}"));
        self.audit.record(Kind::Refusal, event);
        if needs_no_token { Ok(()) } else { Err(denied) }
    }

    /// Whether [`Self::allow`] would succeed. Records no refusal.
    pub fn would_allow(&self, sender: &Sender, action: Action, target: &Target<'_>) -> bool {
        self.needs_no_token(sender, action) || sender.identity.allows(action, target).is_ok()
    }

    /// The grants by which a sender may do something. One that needs no token for it has an unlimited one.
    pub fn grants_for(&self, sender: &Sender, action: Action) -> Vec<Grant> {
        if self.would_allow(sender, action, &Target::Cluster) {
            return vec![action.least_role().into()];
        }
        let grants = sender.owner().into_iter().flat_map(|owner| &owner.grants);
        grants.filter(|grant| grant.allows(action, &Target::Anything)).cloned().collect()
    }

    /// What a sender may read in lists and queries.
    pub fn visible_to(&self, sender: &Sender) -> Visible {
        if self.needs_no_token(sender, Action::View) { Visible::everything() } else { Visible::to(sender) }
    }

    fn needs_no_token(&self, sender: &Sender, action: Action) -> bool {
        self.mode != Mode::Required && sender.standing.allows(action)
    }

    /// Records what a person has decided in a request, such as the dismissal of a failure.
    pub fn record_decision(&self, sender: &Sender, decision: String) {
        self.audit.record(Kind::Change, sender.event(decision));
    }

    /// Records a request that changes something, and its result.
    pub fn record_change(&self, sender: &Sender, result: StatusCode) {
        let event = sender.event(result.as_str().to_owned());
        self.audit.record(Kind::Change, event);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::sync::{OnceLock, Weak};

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::role::Role;

    async fn sender(access: &AccessControl, headers: &HeaderMap, now: u64) -> Sender {
        Sender { identity: access.identify_at(headers, now).await, standing: Standing::Trusted, request: None }
    }

    const ACTIONS: [Action; 4] = [Action::Call, Action::View, Action::Deploy, Action::Operate];

    fn headers(authorization: &str) -> HeaderMap {
        let value = authorization.parse().unwrap();
        [(http::header::AUTHORIZATION, value)].into_iter().collect()
    }

    #[tokio::test]
    async fn each_role_allows_its_actions_in_each_mode() {
        let mut tokens = Tokens::default();
        let created = Role::ALL.map(|role| {
            let secret = tokens.create(role.name(), [role], 0, None).unwrap();
            (role, headers(&format!("Bearer {secret}")))
        });
        let mut table = String::new();
        for mode in [Mode::Off, Mode::Watch, Mode::Required] {
            let access = AccessControl::new(mode);
            access.set_tokens(&Tokens::from_json(&tokens.to_json()).unwrap());
            for (role, headers) in &created {
                let sender = sender(&access, headers, 0).await;
                let allowed =
                    ACTIONS.into_iter().filter(|action| access.allow(&sender, *action, &Target::Cluster).is_ok());
                let allowed: Vec<_> = allowed.map(|action| format!("{action:?}")).collect();
                if mode == Mode::Required {
                    table += &format!("{role}: {}\n", allowed.join(" "));
                } else {
                    assert_eq!(allowed.len(), ACTIONS.len());
                }
            }
        }
        let expected = "caller: Call\nviewer: View\ndeveloper: View Deploy\noperator: View Operate\n\
            admin: Call View Deploy Operate\nrunner: \n";
        assert_eq!(table, expected);
    }

    #[tokio::test]
    async fn a_token_adds_to_what_its_peer_may_unless_tokens_are_required() {
        let mut tokens = Tokens::default();
        let developer = tokens.create("ci", [Role::Developer], 0, None).unwrap();
        let actions = [Action::Call, Action::Monitor, Action::View, Action::Deploy, Action::Operate];
        for (peer, token, usually, if_required) in [
            ("127.0.0.1:1", "", "Call Monitor View Deploy Operate", ""),
            ("127.0.0.1:1", "abide_revoked", "Call Monitor View Deploy Operate", ""),
            ("127.0.0.1:1", &developer, "Call Monitor View Deploy Operate", "Monitor View Deploy"),
            ("10.0.0.7:1", "", "Call Monitor", ""),
            ("10.0.0.7:1", "abide_revoked", "Call Monitor", ""),
            ("10.0.0.7:1", &developer, "Call Monitor View Deploy", "Monitor View Deploy"),
        ] {
            for (mode, expected) in [(Mode::Off, usually), (Mode::Watch, usually), (Mode::Required, if_required)] {
                let access = AccessControl::new(mode);
                access.set_tokens(&tokens);
                let (mut request, ()) = http::Request::new(()).into_parts();
                request.headers = headers(&format!("Bearer {token}"));
                let sender = access.identify(&request, PortKind::Control, peer.parse().ok(), None).await;
                let allowed = actions.iter().filter(|action| access.allow(&sender, **action, &Target::Cluster).is_ok());
                let allowed: Vec<_> = allowed.map(|action| format!("{action:?}")).collect();
                assert_eq!(allowed.join(" "), expected, "{peer} {token} {mode:?}");
                assert_eq!(access.visible_to(&sender).is_limited(), !expected.contains("View"));
            }
        }
    }

    #[tokio::test]
    async fn a_proxy_does_not_pass_on_the_permissions_of_a_socket() {
        let direct = http::Request::new(()).into_parts().0;
        let forwarded = http::Request::builder().header("forwarded", "for=10.0.0.7").body(()).unwrap().into_parts().0;
        for mode in [Mode::Off, Mode::Watch, Mode::Required] {
            let access = AccessControl::new(mode);
            for (request, is_allowed) in [(&direct, true), (&forwarded, false)] {
                let sender = access.identify(request, PortKind::Control, None, Some("socket")).await;
                assert_eq!(access.allow(&sender, Action::View, &Target::Cluster).is_ok(), is_allowed, "{mode:?}");
            }
        }
    }

    #[tokio::test]
    async fn invalid_tokens_are_rejected_with_the_reason() {
        let mut tokens = Tokens::default();
        let expires_at = Some(u64::MAX);
        let viewer = tokens.create("alice", [Role::Viewer], 0, expires_at);
        let viewer = viewer.unwrap();
        let revoked = tokens.create("bob", [Role::Admin], 0, None).unwrap();
        assert!(tokens.create("bob", [Role::Admin], 0, None).is_err());
        tokens.revoke("bob").unwrap();
        assert!(tokens.revoke("bob").is_err());
        let access = AccessControl::new(Mode::Required);
        access.set_tokens(&tokens);
        let decide = async |value: &str, action, now| {
            let sender = sender(&access, &headers(value), now).await;
            access.allow(&sender, action, &Target::Cluster)
        };
        let bearer = format!("Bearer {viewer}");
        assert_eq!(decide(&bearer, Action::View, 9).await, Ok(()));
        assert_eq!(decide(&bearer, Action::View, u64::MAX).await, Err(Denied::ExpiredToken));
        let denied = decide(&bearer, Action::Deploy, 9).await.unwrap_err().to_string();
        assert_eq!(denied, "the token 'alice' needs the grant 'developer'");
        let password = STANDARD.encode(format!("any:{viewer}"));
        assert_eq!(decide(&format!("Basic {password}"), Action::View, 9).await, Ok(()));
        for mistyped in [viewer.clone(), format!("Token {viewer}")] {
            assert_eq!(decide(&mistyped, Action::View, 9).await, Ok(()));
        }
        let revoked = format!("bearer {revoked}");
        assert_eq!(decide(&revoked, Action::View, 0).await, Err(Denied::InvalidToken));
        // Meant for a handler.
        for other in ["Bearer eyJhbGciOi", "Basic ?", "x"] {
            assert_eq!(decide(other, Action::Call, 0).await, Err(Denied::NoToken), "{other}");
        }
    }

    /// Tokens that the node receives when it refreshes them.
    struct Newest {
        access: OnceLock<Weak<AccessControl>>,
        tokens: Tokens,
    }

    impl RefreshTokens for Newest {
        fn refresh(&self) -> Refreshed<'_> {
            let access = self.access.get().and_then(Weak::upgrade).unwrap();
            Box::pin(async move {
                access.set_tokens(&self.tokens);
                true
            })
        }
    }

    #[tokio::test]
    async fn a_token_that_another_node_has_just_created_is_valid() {
        let mut tokens = Tokens::default();
        let secret = tokens.create("shop", [Role::Caller], 0, None).unwrap();
        let newest = Arc::new(Newest { access: OnceLock::new(), tokens });
        let access = AccessControl::new(Mode::Required).with_refresh(newest.clone());
        let access = Arc::new(access);
        newest.access.set(Arc::downgrade(&access)).unwrap();
        let decide = async |secret: &str| {
            let sender = sender(&access, &headers(&format!("Bearer {secret}")), 0).await;
            access.allow(&sender, Action::Call, &Target::Anything)
        };
        assert_eq!(decide(&secret).await, Ok(()));
        assert_eq!(decide("abide_unknown").await, Err(Denied::InvalidToken));
    }

    #[tokio::test]
    async fn a_runner_is_rejected_for_good_only_if_the_node_knows_all_tokens() {
        struct Reachable(bool);
        impl RefreshTokens for Reachable {
            fn refresh(&self) -> Refreshed<'_> {
                Box::pin(std::future::ready(self.0))
            }
        }
        for (is_reachable, denied) in [(true, Denied::InvalidToken), (false, Denied::Unchecked)] {
            let access = AccessControl::new(Mode::Off).with_refresh(Arc::new(Reachable(is_reachable)));
            let admitted = access.admit_runner(&headers("Bearer abide_unknown"), None, "render").await;
            assert_eq!(admitted.unwrap_err(), denied);
            assert_eq!(denied.is_temporary(), !is_reachable);
        }
    }

    #[tokio::test]
    async fn open_streams_need_a_valid_token() {
        let mut tokens = Tokens::default();
        let [shop, old] = [("shop", None), ("old", Some(10))].map(|(name, expires_at)| {
            let secret = tokens.create(name, [Role::Caller], 0, expires_at).unwrap();
            headers(&format!("Bearer {secret}"))
        });
        let access = AccessControl::new(Mode::Required);
        access.set_tokens(&tokens);
        let shop = sender(&access, &shop, 0).await;
        let allow = |sender| access.allow(sender, Action::Call, &Target::Anything);
        assert_eq!(allow(&shop), Ok(()));
        assert_eq!(shop.client(), Some("shop"));
        // It has expired since then.
        let old = sender(&access, &old, 0).await;
        assert_eq!(allow(&old), Err(Denied::ExpiredToken));
        tokens.revoke("old").unwrap();
        access.set_tokens(&tokens);
        assert_eq!(allow(&shop), Ok(()));
        tokens.revoke("shop").unwrap();
        access.set_tokens(&tokens);
        assert_eq!(allow(&shop), Err(Denied::InvalidToken));
    }

    #[tokio::test]
    async fn grants_of_later_versions_allow_nothing() {
        let mut tokens = Tokens::default();
        let secret = tokens.create("shop", [Role::Caller], 0, None).unwrap();
        tokens.tokens[0].roles = vec!["caller at night".to_owned()];
        let access = AccessControl::new(Mode::Required);
        access.set_tokens(&tokens);
        let sender = sender(&access, &headers(&format!("Bearer {secret}")), 0).await;
        let denied = access.allow(&sender, Action::Call, &Target::Anything);
        assert!(matches!(denied, Err(Denied::MissingGrant { .. })));
    }
}
