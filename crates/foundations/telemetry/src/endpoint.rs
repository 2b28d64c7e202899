//! The address and the protocol of the receiver of spans.

use std::str::FromStr;

use abide_types::credentials::masked_address;
use http::Uri;
use http::uri::Scheme;

/// Why an endpoint is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// It is not a URI with a host.
    #[error("invalid endpoint '{0}': expected a URI with a host")]
    Uri(String),
    /// The scheme is unknown.
    #[error(
        "invalid scheme of the endpoint '{0}': use http, https, grpc (OTLP over gRPC), otlp+http, otlp+https (over HTTP), \
         otlp+http+json, otlp+https+json"
    )]
    Scheme(String),
    /// A header is invalid.
    #[error("invalid header '{0}'")]
    Header(String),
    /// The OTLP client rejected its settings.
    #[error("cannot create a client for the endpoint: {0}")]
    Client(String),
}

/// The protocol for sending spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Grpc,
    HttpProtobuf,
    HttpJson,
}

/// A receiver of spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub(crate) protocol: Protocol,
    /// With the scheme `http` or `https`, and a port. For gRPC, the path is the prefix of methods.
    pub(crate) uri: Uri,
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let bad = || EndpointError::Uri(masked_address(text));
        let (scheme, rest) = text.split_once("://").ok_or_else(bad)?;
        let (protocol, scheme) = match scheme {
            "http" | "grpc" => (Protocol::Grpc, "http"),
            "https" => (Protocol::Grpc, "https"),
            "otlp+http" => (Protocol::HttpProtobuf, "http"),
            "otlp+https" => (Protocol::HttpProtobuf, "https"),
            "otlp+http+json" => (Protocol::HttpJson, "http"),
            "otlp+https+json" => (Protocol::HttpJson, "https"),
            _ => return Err(EndpointError::Scheme(masked_address(text))),
        };
        let given: Uri = format!("http://{rest}").parse().map_err(|_| bad())?;
        let host = given.host().filter(|host| !host.is_empty());
        let host = host.ok_or_else(bad)?;
        let path = match protocol {
            Protocol::Grpc => given.path().trim_end_matches('/'),
            Protocol::HttpProtobuf | Protocol::HttpJson => given.path_and_query().map_or("", |path| path.as_str()),
        };
        let port_of_scheme = if scheme == "https" { 443 } else { 80 };
        let port = given.port_u16().unwrap_or(port_of_scheme);
        let uri = format!("{scheme}://{host}:{port}{path}").parse().map_err(|_| bad())?;
        Ok(Self { protocol, uri })
    }
}

impl Endpoint {
    /// The name or IP address, without the brackets of IPv6.
    pub(crate) fn host(&self) -> &str {
        let host = self.uri.host().unwrap_or_default();
        host.trim_start_matches('[').trim_end_matches(']')
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.uri.scheme() == Some(&Scheme::HTTPS)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_determines_the_protocol() {
        use Protocol::{Grpc, HttpJson, HttpProtobuf};
        for (text, protocol, uri) in [
            ("http://h:4317", Grpc, "http://h:4317/"),
            ("grpc://h:1", Grpc, "http://h:1/"),
            ("https://h:4317/", Grpc, "https://h:4317/"),
            ("https://h:4317/a/", Grpc, "https://h:4317/a"),
            ("otlp+http://h:4318", HttpProtobuf, "http://h:4318/"),
            ("otlp+https://h:443/t?a=b", HttpProtobuf, "https://h:443/t?a=b"),
            ("otlp+http+json://[::1]:9/t", HttpJson, "http://[::1]:9/t"),
            ("otlp+https+json://h:4318/t", HttpJson, "https://h:4318/t"),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!(endpoint.protocol, protocol, "{text}");
            assert_eq!(endpoint.uri.to_string(), uri, "{text}");
        }
        assert_eq!("otlp+http://[::1]:9/".parse::<Endpoint>().unwrap().host(), "::1");
    }

    #[test]
    fn an_endpoint_without_a_port_has_that_of_its_scheme() {
        for (text, uri) in [
            ("http://h", "http://h:80/"),
            ("https://h", "https://h:443/"),
            ("otlp+https://h/v1/traces", "https://h:443/v1/traces"),
            ("otlp+http://h/v1/traces", "http://h:80/v1/traces"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().uri.to_string(), uri);
        }
    }

    #[test]
    fn invalid_endpoints_are_rejected() {
        for text in ["", "collector:4317", "ftp://h", "http://", "http:// h"] {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }
}
