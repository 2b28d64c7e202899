//! The certificates and tokens that are invalid or will expire, for the status and the metrics.

use abide_access::Tokens;
use abide_metadata::{View, keys};
use abide_rpc::proto::cluster::{CertificateProblem, Credential};
use abide_tls::Lifetime;
use abide_types::Timestamp;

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

/// The tokens that are still valid, but not for ever.
pub(crate) fn tokens(view: &View) -> impl Iterator<Item = Credential> {
    let stored = view.raw(keys::ACCESS).and_then(|stored| Tokens::from_json(&stored.value).ok());
    stored.unwrap_or_default().tokens.into_iter().filter_map(|token| {
        let until = token.expires_at_ms.filter(|until| now() < *until)?;
        Some(credential(&token.name, Lifetime { from: token.created_at_ms, until }))
    })
}

fn credential(name: &str, lifetime: Lifetime) -> Credential {
    Credential { name: name.to_owned(), expires_at: lifetime.until, is_ending: lifetime.is_ending(now()) }
}

fn now() -> u64 {
    Timestamp::from_system(abide_clock::time_of_day()).0
}
