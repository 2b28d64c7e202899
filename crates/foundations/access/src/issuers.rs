//! The identity providers whose tokens the cluster accepts. Start at [`Issuers::identify`].

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::RwLock;
use serde_json::{Map, Value};

use crate::denied::Denied;
use crate::grant::Grant;
use crate::identity::Owner;
use crate::jwt::{Issuer, IssuerOutage, Verified, issuer_of};
use crate::tokens::{Hash, hash};

/// Maximum number of verified tokens that a node remembers. Signatures take much longer than hashes.
const REMEMBERED_MAX: usize = 10_000;
/// Maximum number of characters of a subject in the audit log.
const SUBJECT_CHARS_MAX: usize = 200;

/// An identity provider, and what its tokens allow.
pub struct TrustedIssuer {
    /// Verifies the tokens.
    pub issuer: Issuer,
    /// Reads the grants of a token.
    pub grants: ClaimGrants,
}

/// Where the grants of a token are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimGrants {
    /// The name of the claim. A dot leads to a member, as in `realm_access.roles`.
    pub claim: String,
    /// The grants for each value of the claim. If empty, the values are grants.
    pub by_value: BTreeMap<String, Vec<Grant>>,
}

/// All identity providers.
#[derive(Default)]
pub(crate) struct Issuers {
    trusted: Vec<TrustedIssuer>,
    remembered: RwLock<HashMap<Hash, Remembered>>,
}

/// A token that was valid with the keys of that version.
struct Remembered {
    keys_version: u64,
    owner: Arc<Owner>,
}

impl Issuers {
    pub(crate) fn new(trusted: Vec<TrustedIssuer>) -> Self {
        Self { trusted, remembered: RwLock::default() }
    }

    pub(crate) fn outages(&self) -> Vec<IssuerOutage> {
        self.trusted.iter().filter_map(|trusted| trusted.issuer.outage()).collect()
    }

    /// Finds out whose token it is. `None` if it is not for this cluster.
    pub(crate) async fn identify(&self, token: &str, now: u64) -> Option<Result<Arc<Owner>, Denied>> {
        if self.trusted.is_empty() {
            return None;
        }
        let name = issuer_of(token)?;
        let mut trusted = self.trusted.iter();
        let trusted = trusted.find(|trusted| trusted.issuer.name() == name)?;
        let hash = hash(token);
        let keys_version = trusted.issuer.keys_version();
        if let Some(known) = self.remembered.read().get(&hash)
            && known.keys_version == keys_version
            && known.owner.is_valid_at(now)
        {
            return Some(Ok(Arc::clone(&known.owner)));
        }
        let verified = match trusted.issuer.verify(token).await {
            Ok(verified) => verified,
            Err(invalid) => return Some(Err(invalid.into())),
        };
        let owner = Arc::new(trusted.owner(verified));
        self.remember(hash, keys_version, &owner, now);
        Some(Ok(owner))
    }

    fn remember(&self, hash: Hash, keys_version: u64, owner: &Arc<Owner>, now: u64) {
        let mut remembered = self.remembered.write();
        if remembered.len() >= REMEMBERED_MAX {
            remembered.retain(|_, known| known.owner.is_valid_at(now));
        }
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        let owner = Arc::clone(owner);
        let known = Remembered { keys_version, owner };
        remembered.insert(hash, known);
    }
}

impl TrustedIssuer {
    fn owner(&self, verified: Verified) -> Owner {
        let subject = verified.subject.chars();
        Owner {
            name: subject.take(SUBJECT_CHARS_MAX).collect(),
            issuer: Some(self.issuer.name().to_owned()),
            grants: self.grants.read(&verified.claims),
            expires_at_ms: Some(verified.expires_at_ms),
            is_revoked: AtomicBool::default(),
        }
    }
}

impl ClaimGrants {
    fn read(&self, claims: &Map<String, Value>) -> Vec<Grant> {
        let mut values = texts(find(claims, &self.claim));
        if let [scopes] = values[..]
            && self.is_list_of_scopes(scopes)
        {
            values = scopes.split(' ').collect();
        }
        if self.by_value.is_empty() {
            // Unknown grants of later versions allow nothing.
            values.iter().flat_map(|value| value.split(',')).filter_map(|grant| grant.parse().ok()).collect()
        } else {
            values.iter().filter_map(|value| self.by_value.get(*value)).flatten().cloned().collect()
        }
    }

    /// Whether spaces separate the values (RFC 8693, 4.2). In other claims they can be part of the name of a group.
    fn is_list_of_scopes(&self, text: &str) -> bool {
        let is_one_value = if self.by_value.is_empty() {
            // As a list, `caller on Checkout` would contain the grant `caller`.
            text.split_whitespace().any(|word| matches!(word, "on" | "in"))
        } else {
            self.by_value.contains_key(text)
        };
        matches!(self.claim.rsplit('.').next(), Some("scope" | "scp")) && !is_one_value
    }
}

/// The claim with this name, or the member to which its dots lead. Names of claims can be URLs.
fn find<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    let member = || {
        let (first, rest) = name.split_once('.')?;
        find(claims.get(first)?.as_object()?, rest)
    };
    claims.get(name).or_else(member)
}

fn texts(claim: Option<&Value>) -> Vec<&str> {
    match claim {
        Some(Value::String(text)) => vec![text],
        Some(Value::Array(values)) => values.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::json;

    use super::*;

    fn grants(claim: &str, by_value: &[(&str, &str)], claims: &Value) -> String {
        let by_value = by_value.iter().map(|(value, grant)| {
            let grants = vec![grant.parse().unwrap()];
            ((*value).to_owned(), grants)
        });
        let claim = ClaimGrants { claim: claim.to_owned(), by_value: by_value.collect() };
        let grants = claim.read(claims.as_object().unwrap());
        let grants: Vec<_> = grants.iter().map(ToString::to_string).collect();
        grants.join(", ")
    }

    #[test]
    fn a_claim_contains_grants_or_names_for_them() {
        let claims = json!({
            "abide": "viewer, caller on Checkout",
            "https://example.com/grants": ["operator on Checkout", "cook", 7],
            "groups": ["platform", "admin"],
            "realm_access": { "roles": ["admin"] },
        });
        for (claim, by_value, expected) in [
            ("abide", &[][..], "viewer, caller on Checkout"),
            ("https://example.com/grants", &[], "operator on Checkout"),
            ("realm_access.roles", &[], "admin"),
            // With names, a group called `admin` has no meaning of its own.
            ("groups", &[("platform", "developer")], "developer"),
            ("groups", &[("others", "developer")], ""),
            ("missing", &[], ""),
            ("realm_access", &[], ""),
        ] {
            assert_eq!(grants(claim, by_value, &claims), expected, "{claim}");
        }
    }

    #[test]
    fn only_scopes_are_separated_by_spaces() {
        let names = [("abide.admin", "admin"), ("a b", "viewer")];
        for (claim, text, by_value, expected) in [
            ("scope", "openid abide.admin", &names[..], "admin"),
            ("scp", "abide.admin  openid", &names, "admin"),
            ("scope", "a b", &names, "viewer"),
            ("scope", "openid viewer caller", &[], "viewer, caller"),
            ("scope", "caller on Checkout", &[], "caller on Checkout"),
            ("scope", "openid caller on Checkout", &[], ""),
            ("groups", "former abide.admin", &names, ""),
        ] {
            let claims = json!({ claim: text });
            assert_eq!(grants(claim, by_value, &claims), expected, "{text}");
        }
    }
}
