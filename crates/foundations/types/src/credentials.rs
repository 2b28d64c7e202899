//! Masks the parts of a URL that can be credentials: the user with the password, and the query. [`is_secret_name`]
//! decides which settings, headers of the configuration and Kafka properties are masked as a whole.
//!
//! The log, the errors of all programs and the shown configuration pass [`masked_text`]. An address without a scheme
//! cannot be recognized within a text, so code that quotes such a value calls [`masked_address`]. Both also accept
//! invalid URLs, for example with a `/` in the password.

use std::borrow::Cow;

/// Shown in place of a credential.
pub const MASK: &str = "***";
const SCHEME_END: &str = "://";
/// What can follow a URL in a sentence.
const PUNCTUATION: [char; 11] = ['\'', '"', '`', ')', ']', '}', '>', ',', ';', ':', '.'];
/// The schemes of object stores. Their URLs have no ports, so a colon always begins a password.
const STORES: [&str; 3] = ["s3", "gs", "az"];
/// A name that contains one of these words has a secret value. The URL in `http-proxy` can contain a password.
const SECRET_WORDS: &[&str] = &[
    "auth",
    "cookie",
    "credential",
    "header",
    "http-proxy",
    "jaas",
    "jwt",
    "key",
    "oidc",
    "passphrase",
    "password",
    "private",
    "secret",
    "token",
    "username",
];
/// The properties of librdkafka that contain one of the [`SECRET_WORDS`], but have no secret value.
const PUBLIC_NAMES: &[&str] = &[
    "enable.sasl.oauthbearer.unsecure.jwt",
    "sasl.kerberos.keytab",
    "sasl.oauthbearer.assertion.algorithm",
    "sasl.oauthbearer.assertion.claim.aud",
    "sasl.oauthbearer.assertion.claim.exp.seconds",
    "sasl.oauthbearer.assertion.claim.iss",
    "sasl.oauthbearer.assertion.claim.jti.include",
    "sasl.oauthbearer.assertion.claim.nbf.seconds",
    "sasl.oauthbearer.assertion.claim.sub",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.jwt.template.file",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.grant.type",
    "sasl.oauthbearer.metadata.authentication.type",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
];

/// Whether the value of a setting, a configured header or a property of a Kafka client must not be shown.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let has_secret_word = SECRET_WORDS.iter().any(|word| name.contains(word));
    has_secret_word && !PUBLIC_NAMES.contains(&name.as_str())
}

/// A text in which each URL has a form such as `https://***@host/path?***`. JSON stays valid.
pub fn masked_text(text: &str) -> Cow<'_, str> {
    if !text.contains(SCHEME_END) {
        return Cow::Borrowed(text);
    }
    let mut masked = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, url)) = rest.split_once(SCHEME_END) {
        masked.push_str(before);
        masked.push_str(SCHEME_END);
        let scheme = before.rsplit(|letter: char| !letter.is_ascii_alphanumeric()).next().unwrap_or_default();
        let length = push_masked(&mut masked, scheme, url, Extent::Word);
        rest = &url[length..];
    }
    masked.push_str(rest);
    Cow::Owned(masked)
}

/// Like [`masked_text`], for a value that is one address. It needs no scheme, and can be in quotes.
pub fn masked_address(address: &str) -> String {
    let (start, scheme, url) = split_scheme(address);
    let mut masked = start.to_owned();
    let length = push_masked(&mut masked, scheme, url, Extent::All);
    masked + &masked_text(&url[length..])
}

/// Whether an address has a user or a password before its host.
pub fn has_user(address: &str) -> bool {
    let (_, scheme, url) = split_scheme(address);
    user_length(scheme, url, Extent::All).is_some()
}

/// How much of a text belongs to the URL at its start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Word,
    All,
}

impl Extent {
    /// The part of `text` in which a password can end.
    fn of_password(self, text: &str) -> &str {
        if self == Self::All {
            return text;
        }
        let mut is_escaped = false;
        let end = text.find(|letter: char| {
            let ends = letter.is_control() || (letter == '"' && !is_escaped);
            is_escaped = letter == '\\' && !is_escaped;
            ends
        });
        &text[..end.unwrap_or(text.len())]
    }

    /// The start of `text` that still belongs to the URL.
    fn of_url(self, text: &str) -> &str {
        let ends = |letter: char| letter.is_whitespace() || letter.is_control() || ['"', '\\'].contains(&letter);
        let end = text.find(ends).filter(|_| self == Self::Word);
        &text[..end.unwrap_or(text.len())]
    }
}

/// Returns the text before the user or host, the scheme within it, and the rest.
fn split_scheme(address: &str) -> (&str, &str, &str) {
    let unquoted = address.trim_start_matches([' ', '\t', '\'', '"']);
    let is_scheme = |name: &str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-._".contains(letter));
    let (scheme, url) = unquoted.split_once(SCHEME_END).filter(|(name, _)| is_scheme(name)).unwrap_or(("", unquoted));
    (&address[..address.len() - url.len()], scheme, url)
}

/// Appends the start of `url`, which follows its scheme, up to the end of its last credential. Returns the length of
/// that start.
fn push_masked(masked: &mut String, scheme: &str, url: &str, extent: Extent) -> usize {
    // A path such as that of `file:///data?` has no query.
    if url.starts_with('/') {
        return 0;
    }
    // The next URL is masked on its own. This also keeps the work linear.
    let own = match url.split_once(SCHEME_END) {
        Some((own, _)) if extent == Extent::Word => own,
        _ => url,
    };
    let host = user_length(scheme, own, extent).unwrap_or(0);
    let end_from = |start: usize| start + extent.of_url(&url[start..]).trim_end_matches(PUNCTUATION).len();
    if host > 0 {
        masked.push_str(MASK);
    }
    // The `@` can be within the query, which then continues after it.
    if url[..host].contains('?') {
        return end_from(host);
    }
    let Some(question_mark) = extent.of_url(&own[host..]).find('?') else {
        return host;
    };
    let query = host + question_mark + 1;
    masked.push_str(&url[host..query]);
    let end = end_from(query);
    if end > query {
        masked.push_str(MASK);
    }
    end
}

/// The position of the `@` before the host, given the part of a URL after its scheme.
fn user_length(scheme: &str, url: &str, extent: Extent) -> Option<usize> {
    let url = extent.of_password(url);
    let end = url.find(['/', '?', '#', ' ']).unwrap_or(url.len());
    let (authority, rest) = url.split_at(end);
    if let Some(at) = authority.rfind('@') {
        // The password can have both an `@` and a `/`.
        return Some(at + extent.of_url(&url[at..]).rfind('@').unwrap_or(0));
    }
    // An `@` after the authority is usually part of the path. It ends a password if the port is invalid.
    let after_ipv6 = authority.strip_prefix('[').and_then(|inner| inner.split_once(']')).map(|(_, after)| after);
    let (_, port) = after_ipv6.unwrap_or(authority).split_once(':')?;
    let is_path_next = rest.starts_with(['/', '?', '#']);
    let port = if is_path_next { port } else { port.trim_end_matches(PUNCTUATION).trim_end_matches('\\') };
    let is_port = port.parse::<u16>().is_ok() && !STORES.contains(&scheme);
    let is_end_of_clause = port.is_empty() && !is_path_next;
    url.rfind('@').filter(|_| !is_port && !is_end_of_clause)
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::*;

    #[test]
    fn the_secrets_of_kafka_clients_headers_and_settings_are_recognized() {
        for name in [
            // librdkafka
            "sasl.username",
            "sasl.password",
            "sasl.oauthbearer.config",
            "sasl.oauthbearer.extensions",
            "sasl.oauthbearer.client.secret",
            "sasl.oauthbearer.client.credentials.client.secret",
            "sasl.oauthbearer.assertion.private.key.file",
            "sasl.oauthbearer.assertion.private.key.passphrase",
            "sasl.oauthbearer.assertion.private.key.pem",
            "ssl.key.location",
            "ssl.key.password",
            "ssl.key.pem",
            "ssl.keystore.location",
            "ssl.keystore.password",
            "ssl_key",
            // The Java client and the clients of schema registries
            "sasl.jaas.config",
            "ssl.keystore.key",
            "ssl.truststore.password",
            "basic.auth.user.info",
            "bearer.auth.token",
            // Headers and settings
            "Authorization",
            "Cookie",
            "X-ApiKey",
            "x-amzn-oidc-data",
            "cf-access-jwt-assertion",
            "worker.invoker.http-proxy",
            "worker.invoker.additional-request-headers.x-team",
        ] {
            assert!(is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn names_that_help_to_find_a_mistake_are_not_secret() {
        for name in [
            "bootstrap.servers",
            "group.id",
            "security.protocol",
            "sasl.mechanism",
            "sasl.oauthbearer.method",
            "sasl.oauthbearer.client.id",
            "sasl.oauthbearer.token.endpoint.url",
            "ssl.ca.location",
            "ssl.certificate.pem",
            "worker.invoker.no-proxy",
        ] {
            assert!(!is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn users_passwords_and_queries_are_masked() {
        for (url, expected) in [
            ("http://ada:secret@host:80/path", "http://***@host:80/path"),
            ("otlp+https://secret@[::1]/v1?key=secret#secret", "otlp+https://***@[::1]/v1?***"),
            ("https://host/?next=http://other/&code=secret", "https://host/?***"),
            ("http://ada:se@cr/et@host", "http://***@host"),
            ("http://ada:se/cr#et@host", "http://***@host"),
            ("http://ada:/secret@host", "http://***@host"),
            ("http://ada:se cr'et@host", "http://***@host"),
            ("http://ada:se?cret@host", "http://***"),
            ("http://ada:secret@host/?to=a@b&code=secret", "http://***"),
            ("s3://KEY:12/secret@bucket/prefix", "s3://***@bucket/prefix"),
        ] {
            assert_eq!(masked_address(url), expected);
            assert_eq!(masked_text(&format!("cannot read '{url}': no")), format!("cannot read '{expected}': no"));
            assert_eq!(masked_text(expected), expected);
        }
    }

    #[test]
    fn texts_without_credentials_stay() {
        for text in [
            "http://host:8080/Account/ada@example.com/get",
            "http://[::1]:8080/a@b",
            "s3://bucket/team@example.com",
            "file:///home/a:b@c/why?not",
            "cannot reach http://host:80: write to ada@example.com",
            "cannot reach http://host: write to ada@example.com",
            "is it http://host? Ask ada@example.com",
            "run `abide limits resume key:Cart@acme/1`",
        ] {
            assert_eq!(masked_text(text), text);
        }
        for address in ["host:5122", "[::1]:5122", "/data/a@b", "s3://bucket/a@b", "arn:aws:lambda:a:1:function:f:1"] {
            assert_eq!(masked_address(address), address);
            assert!(!has_user(address), "{address}");
        }
    }

    #[test]
    fn an_address_needs_no_scheme() {
        for (address, expected) in [
            ("ada:secret@proxy:3128", "***@proxy:3128"),
            ("secret@proxy", "***@proxy"),
            ("'ada:se\"c/r://et@proxy/?secret'", "'***@proxy/?***'"),
        ] {
            assert_eq!(masked_address(address), expected);
            assert!(has_user(address), "{address}");
        }
    }

    #[test]
    fn each_url_of_a_json_line_is_masked_within_its_string() {
        let line = r#"{"a":"http://a,http://u:se\"cret@b","b":"\"http://c?secret\"","c":"http://d:x","d":"e@f"}"#;
        let expected = r#"{"a":"http://a,http://***@b","b":"\"http://c?***\"","c":"http://d:x","d":"e@f"}"#;
        assert_eq!(masked_text(line), expected);
    }

    proptest! {
        #[test]
        fn no_password_is_shown(start in "[a-z][a-z/?#@:%ü'.]{0,8}", before in "[ -~ü]{0,8}") {
            let url = format!("http://ada:{start}SECRET@host/path");
            let masked = masked_text(&format!("{before} {url} failed")).into_owned();
            let has_second_scheme = start.contains(SCHEME_END);
            assert!(has_second_scheme || !masked.contains("SECRET"), "{masked}");
            assert!(!masked_address(&url).contains("SECRET"), "{url}");
        }
    }
}
