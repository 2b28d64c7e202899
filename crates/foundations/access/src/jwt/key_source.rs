//! Reads the public keys of an issuer, with a deadline and a size limit. Start at
//! [`KeySource::read`].

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use abide_input::{pem, text};
use abide_renewal::Renewable;
use abide_types::credentials::masked_address;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Url, header};
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;

/// Maximum time for a request to the issuer. Clients with a new key wait for it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a document.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// Where the public keys of an issuer are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// The issuer's OpenID configuration names the URL.
    Discovery,
    /// A key set (JWKS) at this URL.
    Url(String),
    /// A file with a key set.
    File(PathBuf),
}

/// What an issuer requires of those who request its keys, as the API server of Kubernetes does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyAccess {
    /// A PEM file with the authority of its certificate, in place of those of the machine.
    pub authority_file: Option<PathBuf>,
    /// A file with a bearer token.
    pub token_file: Option<PathBuf>,
}

/// The contents of the files of a [`KeyAccess`].
pub(crate) struct AccessFiles {
    authorities: Option<Renewable<Vec<Certificate>>>,
    token: Option<Renewable<String>>,
}

impl AccessFiles {
    pub(crate) fn follow(issuer: &str, access: KeyAccess) -> Self {
        let authorities = |contents: &[Vec<u8>]| -> Result<Vec<Certificate>, String> {
            let found = pem::certificates(&contents[0]).map_err(|error| error.to_string())?;
            found.iter().map(|der| Certificate::from_der(der).map_err(|error| error.to_string())).collect()
        };
        let token = |contents: &[Vec<u8>]| {
            let content = text::decode(&contents[0]).map_err(|error| error.to_string())?;
            match text::token(&content) {
                "" => Err("it is empty".to_owned()),
                token => Ok(token.to_owned()),
            }
        };
        let name = |option: &str| format!("the `{option}` of the issuer {}", masked_address(issuer));
        let KeyAccess { authority_file, token_file } = access;
        Self {
            authorities: authority_file
                .map(|path| Renewable::expect(&name("authority-file"), vec![path], authorities).followed()),
            token: token_file.map(|path| Renewable::expect(&name("token-file"), vec![path], token).followed()),
        }
    }
}

/// Why keys cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeySourceError {
    /// Anyone on the way could replace the keys.
    #[error("invalid URL '{0}': use https")]
    Url(String),
    /// The issuer did not send the document.
    #[error("cannot read {url}")]
    Request {
        /// The URL of the document.
        url: String,
        /// The reason.
        source: reqwest::Error,
    },
    /// The file is not readable.
    #[error("cannot read {path}")]
    File {
        /// The path.
        path: PathBuf,
        /// The reason.
        source: std::io::Error,
    },
    /// The authority or the token for the request has never been usable.
    #[error("{0}")]
    Access(String),
    /// The document is too large.
    #[error("{0} has more than {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge(String),
    /// The document has another format.
    #[error("cannot parse {0}: {1}")]
    Format(String, serde_json::Error),
    /// The configuration belongs to another issuer.
    #[error("the OpenID configuration at {0} names another issuer")]
    OtherIssuer(String),
}

#[derive(Deserialize)]
struct OpenIdConfiguration {
    issuer: String,
    jwks_uri: String,
}

impl KeySource {
    /// Rejects URLs without TLS, except for programs on the same machine.
    pub(crate) fn check(&self, issuer: &str) -> Result<(), KeySourceError> {
        match self {
            Self::Discovery => check_url(issuer),
            Self::Url(url) => check_url(url),
            Self::File(_) => Ok(()),
        }
    }

    /// Reads the key set.
    pub(crate) async fn read(&self, issuer: &str, access: &AccessFiles) -> Result<Vec<u8>, KeySourceError> {
        match self {
            Self::File(path) => read_file(path).await,
            Self::Url(url) => request(url, access).await,
            Self::Discovery => {
                let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
                let document = request(&url, access).await?;
                let configuration: OpenIdConfiguration =
                    serde_json::from_slice(&document).map_err(|error| KeySourceError::Format(url.clone(), error))?;
                if configuration.issuer != issuer {
                    return Err(KeySourceError::OtherIssuer(url));
                }
                check_url(&configuration.jwks_uri)?;
                request(&configuration.jwks_uri, access).await
            }
        }
    }
}

fn check_url(url: &str) -> Result<(), KeySourceError> {
    let invalid = || KeySourceError::Url(url.to_owned());
    let parsed = Url::parse(url).map_err(|_| invalid())?;
    let host = parsed.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    match parsed.scheme() {
        "https" => Ok(()),
        "http" if is_local => Ok(()),
        _ => Err(invalid()),
    }
}

/// Requests are minutes apart, so each has its own connection.
async fn request(url: &str, access: &AccessFiles) -> Result<Vec<u8>, KeySourceError> {
    let cannot = |source| KeySourceError::Request { url: url.to_owned(), source };
    // A redirect could lead to a URL without TLS.
    let mut client = Client::builder().timeout(TIMEOUT).redirect(Policy::none());
    if let Some(authorities) = &access.authorities {
        client = client.tls_certs_only(authorities.get().map_err(KeySourceError::Access)?.iter().cloned());
    }
    let mut request = client.build().map_err(cannot)?.get(url);
    if let Some(token) = &access.token {
        request = request.bearer_auth(token.get().map_err(KeySourceError::Access)?);
    }
    let request = request.header(header::ACCEPT, "application/json");
    let response = request.send().await.map_err(cannot)?;
    let mut response = response.error_for_status().map_err(cannot)?;
    let mut document = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(cannot)? {
        document.extend_from_slice(&chunk);
        if document.len() > DOCUMENT_BYTES_MAX {
            return Err(KeySourceError::TooLarge(url.to_owned()));
        }
    }
    Ok(document)
}

async fn read_file(path: &Path) -> Result<Vec<u8>, KeySourceError> {
    let cannot = |source| KeySourceError::File { path: path.to_owned(), source };
    let file = tokio::fs::File::open(path).await.map_err(cannot)?;
    let mut document = Vec::new();
    let limit = DOCUMENT_BYTES_MAX as u64 + 1;
    let read = file.take(limit).read_to_end(&mut document).await;
    if read.map_err(cannot)? > DOCUMENT_BYTES_MAX {
        Err(KeySourceError::TooLarge(path.display().to_string()))
    } else {
        Ok(text::decode(&document).map_err(cannot)?.as_bytes().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_with_keys_can_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, b"\xFF\xFE{\0}\0").expect("the file is writable");
        assert_eq!(read_file(file.path()).await.ok(), Some(b"{}".to_vec()));
    }

    #[test]
    fn keys_are_not_requested_without_tls() {
        for (url, is_valid) in [
            ("https://login.example.com/keys", true),
            ("http://127.0.0.1:8080/keys", true),
            ("http://[::1]/keys", true),
            ("http://login.example.com/keys", false),
            ("http://127.0.0.1.example.com/keys", false),
            ("file:///etc/keys", false),
            ("keys", false),
        ] {
            assert_eq!(check_url(url).is_ok(), is_valid, "{url}");
        }
    }
}
