//! Addresses, such as `http://localhost:9080`, `localhost:9080` and `9080`.

use std::net::IpAddr;
use std::path::{self, Path, PathBuf};

use abide_types::credentials::has_user;
use http::Uri;

use crate::text;

/// The advice for an object store whose URL has a user. No store accepts that, and its errors would quote the password.
pub const USER_IN_STORE: &str = "remove the user and the password from the URL, and set the credentials of the store in \
                                 the configuration or the environment of the nodes";

/// A text that is not an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AddressError(String);

/// Parses a URL. The scheme is `http` by default, and a port alone is on `localhost`. Equal addresses have equal texts.
pub fn url(text: &str) -> Result<Uri, AddressError> {
    let invalid = |reason: &dyn ToString| AddressError(reason.to_string());
    let text = text::unquoted(text);
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let scheme = scheme.to_ascii_lowercase();
    if !["http", "https"].contains(&&*scheme) {
        return Err(invalid(&format!("the scheme '{scheme}' is not supported, use http or https")));
    }
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (user, host) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let host = match host.trim_start_matches(':').parse::<u16>() {
        Ok(port) if rest == text && !host.starts_with("::") => format!("localhost:{port}"),
        _ => host.to_ascii_lowercase(),
    };
    if host.is_empty() || host.starts_with(':') {
        return Err(invalid(&"the host is missing"));
    }
    let url = format!("{scheme}://{user}{host}{path}").parse::<Uri>();
    let url = url.map_err(|error| invalid(&error))?;
    if url.host() == Some(&host) || url.port_u16().is_some() {
        Ok(url)
    } else {
        Err(invalid(&"the port must be a number up to 65535"))
    }
}

/// Whether two texts name the same URL.
pub fn is_same(one: &str, other: &str) -> bool {
    if let (Ok(one), Ok(other)) = (url(one), url(other)) {
        return one == other;
    }
    if let (Some(Ok(one)), Some(Ok(other))) = (runners_at(one), runners_at(other)) {
        return one == other;
    }
    // Other schemes are compared as texts, because the name in `registry://name` is case-sensitive.
    let normal = |text: &str| text.trim().parse::<Uri>().map_or_else(|_| text.to_owned(), |uri| uri.to_string());
    normal(one) == normal(other)
}

/// Checks the name under which the runners of a deployment connect.
pub fn runner_name(text: &str) -> Result<String, AddressError> {
    let is_valid = (1..=128).contains(&text.len())
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character));
    let advice = || AddressError("use up to 128 letters, digits, '-', '_' and '.' for the name of runners".to_owned());
    is_valid.then(|| text.to_owned()).ok_or_else(advice)
}

/// The name in an address such as `connect://render-v1`. `None` if the address has another scheme.
///
/// The clients of the SDKs print `connect://render-v1:9080/http/in-process/9080/`, which means the same.
pub fn runners_at(text: &str) -> Option<Result<String, AddressError>> {
    let (_, rest) =
        text::unquoted(text).split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("connect"))?;
    let rest = rest.trim_end_matches('/');
    let rest = rest.strip_suffix("/http/in-process/9080").unwrap_or(rest);
    Some(runner_name(rest.strip_suffix(":9080").unwrap_or(rest)))
}

/// Parses the address of a node port, and returns it as `host:port`.
pub fn node_address(text: &str) -> Result<String, AddressError> {
    let url = url(text).ok().filter(|url| url.scheme_str() == Some("http") && url.path() == "/");
    let parts = url.as_ref().and_then(|url| url.host().zip(url.port_u16()));
    match parts {
        // Other machines cannot reach `localhost`, so it must be explicit.
        Some((host, port @ 1..)) if text.to_ascii_lowercase().contains(host) => Ok(format!("{host}:{port}")),
        _ => Err(AddressError("use the format host:port, such as 10.0.0.1:5122".to_owned())),
    }
}

/// The host of an authority such as `node1:5122`, `[::1]:5122` or `node1`. An IPv6 address loses its brackets.
pub fn host_of(authority: &str) -> &str {
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    };
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Whether a host means this machine on each machine.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Parses the location of an object store. A folder becomes a `file://` URL with its absolute path.
pub fn store(text: &str) -> Result<String, AddressError> {
    let text = text::unquoted(text);
    if text.contains("://") {
        return if has_user(text) { Err(AddressError(USER_IN_STORE.to_owned())) } else { Ok(text.to_owned()) };
    }
    let written = Path::new(text);
    let in_home = written.strip_prefix("~").ok().zip(std::env::home_dir());
    let folder = match in_home {
        Some((rest, home)) => Some(home.join(rest)),
        // Another name can also be a bucket without its scheme.
        None if ["/", ".", ".."].iter().any(|prefix| written.starts_with(prefix)) || written.is_dir() => {
            path::absolute(written).ok()
        }
        None => None,
    };
    let folder: Option<PathBuf> = folder.map(|folder| folder.components().collect());
    let hint = "use a folder such as /var/backups or ./backups, or a URL such as s3://bucket/prefix";
    let url = folder.map(|folder| format!("file://{}", folder.display()));
    url.ok_or_else(|| AddressError(hint.to_owned()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn runners_have_one_name_in_each_spelling_of_their_address() {
        for text in ["connect://a.B-1", " 'CONNECT://a.B-1/' ", "connect://a.B-1:9080/http/in-process/9080/"] {
            assert_eq!(runners_at(text), Some(Ok("a.B-1".to_owned())), "{text}");
            assert!(is_same(text, "connect://a.B-1/") && !is_same(text, "connect://a.b-1/"), "{text}");
        }
        for text in
            ["connect://", "connect://a/path", "connect://a:80", "connect://a b", "connect://ä", "connect://u@a"]
        {
            assert!(matches!(runners_at(text), Some(Err(_))), "{text}");
        }
        assert_eq!(runners_at("http://connect"), None);
    }

    #[test]
    fn a_folder_is_a_store() {
        assert_eq!(store("/a/my folder/").unwrap(), "file:///a/my folder");
        assert_eq!(store("s3://bucket/a").unwrap(), "s3://bucket/a");
        let here = std::env::current_dir().unwrap();
        assert_eq!(store("./b").unwrap(), format!("file://{}/b", here.display()));
        for unclear in ["", "bucket/prefix", "s3:/bucket", "s3://key:se/cret@bucket"] {
            assert!(store(unclear).is_err(), "{unclear}");
        }
    }

    #[test]
    fn spellings_of_a_url_have_one_text() {
        for text in ["http://localhost:9080", "HTTP://LOCALHOST:9080/", " localhost:9080\r", "9080", ":9080"] {
            assert_eq!(url(text).unwrap().to_string(), "http://localhost:9080/");
        }
        let kept = "https://Ada:Secret@[::1]:443/Path?Query";
        assert_eq!(url(kept).unwrap().to_string(), kept);
        for wrong in ["", "/relative", "ftp://x", "http://", "a b", "x:port", "x:70000", "::1"] {
            assert!(url(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_address_in_the_registry_needs_no_slash() {
        assert!(is_same("registry://shop-v2/", "registry://shop-v2"));
        for other in ["registry://Shop-v2", "registry://shop-v2/path", "shop-v2"] {
            assert!(!is_same("registry://shop-v2/", other), "{other}");
        }
    }

    #[test]
    fn a_node_needs_a_host_and_a_port() {
        for text in ["node1:5122", "HTTP://Node1:5122/", " node1:5122 "] {
            assert_eq!(node_address(text).as_deref(), Ok("node1:5122"));
        }
        assert_eq!(node_address("[::1]:1").as_deref(), Ok("[::1]:1"));
        for wrong in ["node1", "5122", "node1:0", "node1:5122/path", "https://node1:5122"] {
            assert!(node_address(wrong).is_err(), "{wrong}");
        }
    }
}
