//! The certificates and tokens that are invalid or will expire, for the status and the metrics.

use abide_access::jwt::IssuerOutage;
use abide_access::{Token, Tokens};
use abide_metadata::{View, keys};
use abide_rpc::proto::cluster::{CertificateProblem, Credential, RenewalProblem};
use abide_tls::Lifetime;
use abide_types::Timestamp;
use abide_types::credentials::masked_address;

use crate::state::NodeState;

/// The certificate of this node and its authority, if the node uses TLS.
pub(crate) fn of_node(state: &NodeState) -> Vec<Credential> {
    let lifetimes = state.tls.iter().map(|tls| tls.certificates().lifetimes());
    let named =
        lifetimes.flat_map(|lifetimes| [("certificate", lifetimes.certificate), ("authority", lifetimes.authority)]);
    named.filter_map(|(name, lifetime)| Some(credential(name, lifetime?))).collect()
}

/// What is wrong with the files of this node's certificate.
pub(crate) fn problem_of_node(state: &NodeState) -> Option<CertificateProblem> {
    let problem = state.tls.as_ref()?.certificates().problem()?;
    Some(CertificateProblem { reason: problem.reason, is_in_use: problem.is_in_use })
}

/// The other files with credentials that this node cannot use.
pub(crate) fn broken_files() -> Vec<RenewalProblem> {
    let problems = abide_renewal::problems().into_iter();
    problems
        .map(|abide_renewal::Problem { name, reason, has_former }| RenewalProblem { name, reason, has_former })
        .collect()
}

/// The identity providers whose keys this node has failed to read.
pub(crate) fn unreachable_issuers(state: &NodeState) -> Vec<RenewalProblem> {
    let outages = state.access.get().into_iter().flat_map(|access| access.issuer_outages());
    let problem = |IssuerOutage { issuer, reason, has_keys }| RenewalProblem {
        name: masked_address(&issuer),
        reason,
        has_former: has_keys,
    };
    outages.map(problem).collect()
}

/// The tokens that are still valid, but not for ever.
pub(crate) fn tokens(view: &View) -> impl Iterator<Item = Credential> {
    stored_tokens(view).into_iter().filter_map(|token| {
        let until = token.expires_at_ms.filter(|until| now() < *until)?;
        Some(credential(&token.name, Lifetime { from: token.created_at_ms, until }))
    })
}

/// The names of the tokens that have expired.
pub(crate) fn expired_tokens(view: &View) -> Vec<String> {
    let has_expired = |token: &Token| token.expires_at_ms.is_some_and(|until| until <= now());
    stored_tokens(view).into_iter().filter(has_expired).map(|token| token.name).collect()
}

fn stored_tokens(view: &View) -> Vec<Token> {
    let stored = view.raw(keys::ACCESS).and_then(|stored| Tokens::from_json(&stored.value).ok());
    stored.unwrap_or_default().tokens
}

fn credential(name: &str, lifetime: Lifetime) -> Credential {
    Credential { name: name.to_owned(), expires_at: lifetime.until, is_ending: lifetime.is_ending(now()) }
}

fn now() -> u64 {
    Timestamp::from_system(abide_clock::time_of_day()).0
}
