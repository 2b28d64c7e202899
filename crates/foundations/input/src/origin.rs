//! Patterns for the origins of websites, such as `https://shop.example.com` and `*.example.com`.

use std::str::FromStr;

/// The websites that one entry of a list allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginPattern {
    /// `None` stands for `http` and `https`.
    scheme: Option<String>,
    /// The host and the port. If it starts with `*`, at least one character must be in that place.
    host: String,
}

/// A text that no origin can match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("use a website without a path, such as https://shop.example.com or https://*.example.com")]
pub struct OriginError;

impl FromStr for OriginPattern {
    type Err = OriginError;

    fn from_str(text: &str) -> Result<Self, OriginError> {
        let text = text.trim().to_ascii_lowercase();
        let (scheme, host) = split(&text);
        let host = host.strip_suffix('/').unwrap_or(host);
        // Browsers leave out the default port.
        let host = match (scheme, host.rsplit_once(':')) {
            (Some("http"), Some((host, "80"))) | (Some("https"), Some((host, "443"))) => host,
            _ => host,
        };
        let name = host.strip_prefix("*.").unwrap_or(host);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
        if host != "*" && (name.is_empty() || !name.chars().all(is_allowed)) {
            return Err(OriginError);
        }
        Ok(Self { scheme: scheme.map(str::to_owned), host: host.to_owned() })
    }
}

impl OriginPattern {
    /// Whether it allows the value of a header `origin`.
    pub fn matches(&self, origin: &str) -> bool {
        if self.scheme.is_none() && self.host == "*" {
            return true;
        }
        let (scheme, host) = split(origin);
        let has_scheme = match &self.scheme {
            Some(wanted) => scheme == Some(wanted),
            // Pages from files send `null`.
            None => matches!(scheme, Some("http" | "https")) != (self.host == "null"),
        };
        has_scheme
            && match self.host.strip_prefix('*') {
                Some(end) => host.strip_suffix(end).is_some_and(|start| !start.is_empty()),
                None => host == self.host,
            }
    }
}

fn split(origin: &str) -> (Option<&str>, &str) {
    origin.split_once("://").map_or((None, origin), |(scheme, host)| (Some(scheme), host))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_what_browsers_send() {
        let table = [
            ("https://Shop.example.com:443/", "https://shop.example.com", true),
            ("https://shop.example.com", "http://shop.example.com", false),
            ("app.example.com", "https://app.example.com", true),
            ("app.example.com", "https://app.example.com:8443", false),
            ("https://*.example.com", "https://a.b.example.com", true),
            ("https://*.example.com", "https://example.com", false),
            ("https://*.example.com", "https://badexample.com", false),
            ("*", "http://localhost:3000", true),
            ("*", "null", true),
            ("*", "chrome-extension://abc", true),
            ("https://*", "null", false),
            ("null", "null", true),
            ("null", "http://null", false),
        ];
        for (pattern, origin, expected) in table {
            let parsed: OriginPattern = pattern.parse().unwrap();
            assert_eq!(parsed.matches(origin), expected, "{pattern} {origin}");
        }
        for wrong in ["", "https://a.com/shop", "https://a*.com", "*example.com", "https://bücher.de"] {
            assert_eq!(wrong.parse::<OriginPattern>(), Err(OriginError), "{wrong}");
        }
    }
}
