//! An identity provider that issues tokens for the broker. Start at [`IdentityProvider::start`].

use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::{PASSWORD, USER};

/// The lifetime of tokens in seconds.
const LIFETIME: u64 = 60;

/// Issues unsigned tokens, which a broker without keys accepts, to the client [`USER`] with the secret [`PASSWORD`].
pub struct IdentityProvider {
    url: String,
    _accepting: JoinSet<()>,
}

impl IdentityProvider {
    /// Starts it at a free port.
    pub async fn start() -> IdentityProvider {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                respond(socket).await;
            }
        });
        IdentityProvider { url, _accepting: accepting }
    }

    /// The URL to request tokens.
    pub fn url(&self) -> &str {
        &self.url
    }
}

async fn respond(mut socket: TcpStream) {
    let mut request = Vec::new();
    while !request.ends_with(b"grant_type=client_credentials") {
        let read = socket.read_buf(&mut request).await;
        if !read.is_ok_and(|read| read > 0) {
            return;
        }
    }
    let account = format!("Basic {}", STANDARD.encode(format!("{USER}:{PASSWORD}")));
    let (status, body) = if String::from_utf8_lossy(&request).contains(&account) {
        // As text, like Microsoft Entra ID.
        let body = json!({ "access_token": token(), "expires_in": LIFETIME.to_string() });
        ("200 OK", body.to_string())
    } else {
        ("401 Unauthorized", String::new())
    };
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    // The client notices a failure.
    let _ = socket.write_all(response.as_bytes()).await;
}

fn token() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let now = now.unwrap().as_secs();
    let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    let claims = json!({ "sub": USER, "iat": now, "exp": now + LIFETIME });
    format!("{header}.{}.", URL_SAFE_NO_PAD.encode(claims.to_string()))
}
