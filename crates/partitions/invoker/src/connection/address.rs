//! Parsed addresses of deployments, with the headers of every request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_rpc::Proxy;
use abide_schema::{FunctionArn, FunctionArnError, IdToken};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::auth::id_tokens::TokenKey;
use crate::lambda::Function;

/// Why an address cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The address is not an absolute URI with a host.
    #[error("invalid address '{0}': expected an absolute URI with a host")]
    Uri(String),
    /// The scheme is neither `http` nor `https`.
    #[error("invalid address '{0}': the scheme must be http or https")]
    Scheme(String),
    /// The address begins with `arn:`, but is not a valid ARN of an AWS Lambda function.
    #[error("invalid ARN '{0}': {1}")]
    Function(String, FunctionArnError),
    /// A header is invalid.
    #[error("invalid additional header '{0}'")]
    Header(String),
}

/// A parsed address with its headers.
#[derive(Debug, Clone)]
pub(crate) struct Address {
    pub(crate) scheme: Scheme,
    pub(crate) authority: Authority,
    /// The path of the address, without a trailing slash.
    base_path: String,
    query: Option<String>,
    pub(crate) headers: HeaderMap,
    /// The proxy for connections to this address.
    pub(crate) proxy: Option<Arc<Proxy>>,
    /// Set for an AWS Lambda function, which has no host.
    pub(crate) function: Option<Function>,
    /// The name of the runners, if the processes dial in. Such an address has no host either.
    pub(crate) runners: Option<String>,
    /// Identifies the Google ID token that each request needs, if any.
    pub(crate) id_token: Option<TokenKey>,
    /// Counts connections, so that they rotate through the IP addresses of the host. The count starts at a random
    /// number, so that nodes begin with different IP addresses.
    turn: Arc<AtomicUsize>,
}

impl Address {
    /// Parses a URI or the ARN of a function. `headers` override `additional` headers with the same name.
    pub(crate) fn new(
        uri: &str,
        additional: &BTreeMap<String, String>,
        headers: &[(String, String)],
    ) -> Result<Self, AddressError> {
        if FunctionArn::is_arn(uri) {
            let invalid = |error| AddressError::Function(uri.to_owned(), error);
            let arn = uri.parse().map_err(invalid)?;
            return Ok(Self {
                function: Some(Function { arn, role: None }),
                ..Self::new("http://function", additional, headers)?
            });
        }
        if let Some(name) = abide_input::address::runners_at(uri) {
            let name = name.map_err(|_| AddressError::Uri(uri.to_owned()))?;
            return Ok(Self { runners: Some(name), ..Self::new("http://runners", additional, headers)? });
        }
        let parsed: Uri = uri.parse().map_err(|_| AddressError::Uri(uri.to_owned()))?;
        let parts = parsed.into_parts();
        let (Some(scheme), Some(authority)) = (parts.scheme, parts.authority) else {
            return Err(AddressError::Uri(uri.to_owned()));
        };
        if scheme != Scheme::HTTP && scheme != Scheme::HTTPS {
            return Err(AddressError::Scheme(uri.to_owned()));
        }
        let path = parts.path_and_query;
        let base_path = path.as_ref().map_or("", PathAndQuery::path);
        let mut map = HeaderMap::with_capacity(additional.len() + headers.len());
        for (name, value) in additional.iter().chain(headers.iter().map(|(name, value)| (name, value))) {
            let bad = || AddressError::Header(name.clone());
            let header: HeaderName = name.parse().map_err(|_| bad())?;
            let value = HeaderValue::from_str(value).map_err(|_| bad())?;
            map.insert(header, value);
        }
        Ok(Self {
            base_path: base_path.trim_end_matches('/').to_owned(),
            query: path.as_ref().and_then(|path| path.query().map(Into::into)),
            scheme,
            authority,
            headers: map,
            proxy: None,
            function: None,
            runners: None,
            id_token: None,
            turn: Arc::new(AtomicUsize::new(abide_clock::random::bits() as usize)),
        })
    }

    /// Sets the AWS role with which a function is called. Has no effect on other addresses.
    pub(crate) fn with_role(mut self, role: Option<&str>) -> Self {
        if let Some(function) = &mut self.function {
            function.role = role.map(str::to_owned);
        }
        self
    }

    /// Adds an ID token to each request.
    pub(crate) fn with_id_token(mut self, id_token: Option<&IdToken>) -> Self {
        self.id_token = id_token.map(|id_token| TokenKey {
            audience: match &id_token.audience {
                Some(audience) => audience.clone(),
                None => format!("{}://{}", self.scheme, self.authority),
            },
            service_account: id_token.service_account.clone(),
        });
        self
    }

    /// Uses `proxy`, unless the host is one of its exceptions.
    pub(crate) fn through(mut self, proxy: Option<&Arc<Proxy>>) -> Self {
        self.proxy = proxy.filter(|proxy| proxy.is_for(self.host(), self.port())).cloned();
        self
    }

    /// The host and port for messages, without credentials.
    pub(crate) fn shown(&self) -> String {
        let authority = self.authority.as_str();
        authority.rsplit('@').next().unwrap_or_default().to_owned()
    }

    /// Returns a number for the next connection, which selects the IP address that it tries first.
    pub(crate) fn next_turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.scheme == Scheme::HTTPS
    }

    pub(crate) fn host(&self) -> &str {
        // Only URIs have brackets around IPv6 addresses.
        self.authority.host().trim_start_matches('[').trim_end_matches(']')
    }

    pub(crate) fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or(if self.is_tls() { 443 } else { 80 })
    }

    /// Appends `segments`, which must not need escaping, to the address.
    pub(crate) fn uri(&self, segments: &[&str]) -> Uri {
        let query_length = self.query.as_ref().map_or(0, |query| query.len() + 1);
        let length = segments.iter().map(|segment| segment.len() + 1).sum::<usize>();
        let mut path = String::with_capacity(self.base_path.len() + length + query_length);
        path.push_str(&self.base_path);
        for segment in segments {
            path.push('/');
            path.push_str(segment);
        }
        if let Some(query) = &self.query {
            path.push('?');
            path.push_str(query);
        }
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(self.scheme.clone());
        parts.authority = Some(self.authority.clone());
        // Names are validated at registration. If one is invalid nevertheless, the endpoint returns
        // 404 for the path `/`.
        parts.path_and_query = Some(PathAndQuery::from_maybe_shared(path).unwrap_or(PathAndQuery::from_static("/")));
        Uri::from_parts(parts).unwrap_or_default()
    }
}

/// Bytes that are percent-encoded in headers and paths: all except the unreserved characters of RFC
/// 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes a key for a header.
pub(crate) fn percent_encoded(key: &str) -> HeaderValue {
    let text = utf8_percent_encode(key, RESERVED).to_string();
    HeaderValue::from_maybe_shared(bytes::Bytes::from(text)).expect("percent-encoded text is visible ASCII")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn joined(uri: &str) -> String {
        Address::new(uri, &BTreeMap::new(), &[]).unwrap().uri(&["invoke", "S", "h"]).to_string()
    }

    #[test]
    fn paths_are_appended_to_the_base_path() {
        assert_eq!(joined("http://h:9080"), "http://h:9080/invoke/S/h");
        assert_eq!(joined("http://h:9080/"), "http://h:9080/invoke/S/h");
        assert_eq!(joined("http://h/some/prefix"), "http://h/some/prefix/invoke/S/h");
        assert_eq!(joined("https://h/p/?a=b"), "https://h/p/invoke/S/h?a=b");
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        let address = |uri| Address::new(uri, &BTreeMap::new(), &[]).unwrap();
        assert_eq!(address("http://[::1]:9080").host(), "::1");
        assert_eq!(address("https://h").port(), 443);
        assert_eq!(address("http://h").port(), 80);
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        let error = |uri: &str| Address::new(uri, &BTreeMap::new(), &[]).unwrap_err();
        assert!(matches!(error("not a uri"), AddressError::Uri(_)));
        assert!(matches!(error("/path"), AddressError::Uri(_)));
        assert!(matches!(error("ftp://h"), AddressError::Scheme(_)));
        assert!(matches!(error("arn:aws:s3:::b"), AddressError::Function(..)));
        let headers = BTreeMap::from([("a b".to_owned(), "c".to_owned())]);
        assert!(matches!(Address::new("http://h", &headers, &[]), Err(AddressError::Header(_))));
    }

    #[test]
    fn keys_are_percent_encoded() {
        assert_eq!(percent_encoded("k1"), "k1");
        assert_eq!(percent_encoded("a/b ü"), "a%2Fb%20%C3%BC");
    }
}
