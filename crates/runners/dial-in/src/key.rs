//! The one text that a runner needs to connect. Start at [`ConnectKey`].
//!
//! Issued keys have their values without any escapes, so `form_urlencoded` would change an address with `%` or `+`.

use std::str::FromStr;

const PREFIX: &str = "rstcloudv1_";

/// A token with everything else that a runner has to know about its cluster. The Python SDK defines the format: the
/// base58 of a query string. It ignores the parameter `address`.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectKey {
    /// Names the cluster. Clients require it, and holders ignore it.
    pub environment: String,
    /// The secret.
    pub token: String,
    /// The public key of the cluster's signatures.
    pub signing_key: String,
    /// The URLs at which nodes accept tunnels. There is at least one.
    pub addresses: Vec<String>,
}

/// A text that is not a [`ConnectKey`]. The message contains nothing of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid connect key")]
pub struct InvalidKey;

impl ConnectKey {
    /// The text, which contains the token.
    pub fn encode(&self) -> String {
        let Self { environment, token, signing_key, addresses } = self;
        let domain = self.domain();
        let addresses = addresses.join(",");
        let query =
            format!("envid={environment}&apikey={token}&region={domain}&signingkey={signing_key}&address={addresses}");
        format!("{PREFIX}{}", bs58::encode(query).into_string())
    }

    /// The domain whose SRV record `tunnel.DOMAIN` the Python SDK looks up. That SDK takes a name without a dot for a
    /// region of Restate's cloud, and would send the token there. Such hosts and IP addresses get a reserved domain,
    /// which never resolves.
    pub fn domain(&self) -> String {
        let url = self.addresses.first().and_then(|address| address.parse::<http::Uri>().ok());
        let host = url.as_ref().and_then(http::Uri::host).unwrap_or_default();
        let domain = host.strip_prefix("tunnel.").unwrap_or(host);
        let is_name = domain.contains('.') && domain.ends_with(|last: char| last.is_ascii_alphabetic());
        if is_name { domain } else { "abide.invalid" }.to_owned()
    }
}

impl FromStr for ConnectKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let encoded = abide_input::text::token(text).strip_prefix(PREFIX).ok_or(InvalidKey)?;
        let query = bs58::decode(encoded).into_vec().ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let query = query.ok_or(InvalidKey)?;
        let parameter = |name: &str| {
            let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
            value
                .filter(|value| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic()))
                .ok_or(InvalidKey)
        };
        Ok(Self {
            environment: parameter("envid")?.to_owned(),
            token: parameter("apikey")?.to_owned(),
            signing_key: parameter("signingkey")?.to_owned(),
            addresses: parameter("address")?.split(',').map(str::to_owned).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(address: &str) -> ConnectKey {
        ConnectKey {
            environment: "env_1".to_owned(),
            token: "abide_a-b".to_owned(),
            signing_key: "publickeyv1_x".to_owned(),
            addresses: vec![address.to_owned(), "https://other:1".to_owned()],
        }
    }

    #[test]
    fn a_key_survives_copying_but_not_truncation() {
        let key = key("https://tunnel.example.com:443");
        let text = key.encode();
        for copied in [text.clone(), format!(" {text}\r\n"), format!("\"{text}\"")] {
            assert!(copied.parse::<ConnectKey>().is_ok_and(|parsed| parsed == key), "{copied}");
        }
        for broken in ["", "abide_a-b", PREFIX, &text[..text.len() - 1]] {
            assert!(broken.parse::<ConnectKey>().is_err(), "{broken}");
        }
    }

    #[test]
    fn the_domain_never_is_a_region_of_the_cloud() {
        for (address, domain) in [
            ("https://tunnel.example.com:443", "example.com"),
            ("https://abide.example.com:443", "abide.example.com"),
            ("https://tunnel.us:443", "abide.invalid"),
            ("http://localhost:9060", "abide.invalid"),
            ("http://127.0.0.1:9060", "abide.invalid"),
            ("http://[::ffff:1.2.3.a]:9060", "abide.invalid"),
        ] {
            assert_eq!(key(address).domain(), domain, "{address}");
        }
    }
}
