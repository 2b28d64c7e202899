#![allow(clippy::unwrap_used, reason = "tests")]

mod renewal;

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::io::DuplexStream;
use tokio::sync::Mutex;

use super::*;
use crate::certificates::CertificateFiles;
use crate::identity::{Role, name_of, own_name_of};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        Self(CertifiedIssuer::self_signed(params, key).unwrap())
    }

    /// Writes a certificate for names.
    fn issue(&self, directory: &Path, names: Vec<String>) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(names).unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        let write = |file: &str, text: String| std::fs::write(directory.join(file), text).unwrap();
        write("certificate.pem", certificate.pem());
        write("key.pem", key.serialize_pem());
        write("ca.pem", self.0.pem());
    }

    async fn certificates(&self, directory: &Path, role: Role, cluster: &str) -> Arc<Certificates> {
        self.issue(directory, vec![name_of(role, cluster)]);
        let files = CertificateFiles {
            certificate: directory.join("certificate.pem"),
            key: directory.join("key.pem"),
            authority: directory.join("ca.pem"),
        };
        Arc::new(Certificates::load(files).await.unwrap())
    }

    async fn tls(&self, mode: TlsMode, role: Role, cluster: &str) -> Tls {
        let directory = TempDir::new().unwrap();
        let certificates = self.certificates(directory.path(), role, cluster).await;
        Tls::new(mode, "prod", certificates).unwrap()
    }
}

/// Connects `client` with `server` and sends a byte. Returns the role that the server sees.
async fn exchange(client: &Tls, server: &Tls) -> io::Result<Option<Role>> {
    // The client may need a second connection.
    let (ends, others): (Vec<_>, Vec<_>) = (0..2).map(|_| tokio::io::duplex(4096)).unzip();
    let ends = Mutex::new(ends);
    let open = || async { Ok::<DuplexStream, io::Error>(ends.lock().await.pop().unwrap()) };
    let connected = async {
        let sent = async {
            let mut stream = client.connect(open).await?;
            stream.write_u8(7).await?;
            stream.flush().await?;
            // TLS 1.3 reports a rejected certificate with the first data.
            stream.read_u8().await.map(drop)
        };
        let sent = sent.await;
        // Ends the other side, which waits for another connection.
        ends.lock().await.clear();
        sent
    };
    let accepted = async {
        let mut last = Err(io::ErrorKind::NotConnected.into());
        for other in others.into_iter().rev() {
            last = match server.accept(other).await {
                Ok(mut accepted) => {
                    assert_eq!(accepted.stream.read_u8().await?, 7);
                    accepted.stream.write_u8(8).await?;
                    accepted.stream.flush().await?;
                    return Ok(accepted.client.map(|client| client.role));
                }
                Err(error) => Err(error),
            };
        }
        last
    };
    let (connected, accepted) = tokio::join!(connected, accepted);
    connected?;
    accepted
}

#[test]
fn a_certificate_can_be_limited_to_one_node() {
    let names = Names::new("Prod").unwrap();
    let key = KeyPair::generate().unwrap();
    let identify = |certified: Vec<String>| {
        let params = CertificateParams::new(certified).unwrap();
        let certificate = params.self_signed(&key).unwrap();
        names.identify(certificate.der()).unwrap()
    };
    let all = name_of(Role::Node, "Prod");
    let any = identify(vec![all.clone(), "node1.example.com".to_owned()]);
    assert!(any.may_be(Some("node1")) && any.may_be(None));
    let own = identify(vec![all, own_name_of("Node1", "Prod").unwrap()]);
    assert!(own.may_be(Some("Node1")));
    assert!(!own.may_be(Some("node2")) && !own.may_be(None));
    assert_eq!(own_name_of("node 1", "prod"), None);
}

#[tokio::test]
async fn nodes_and_operators_are_recognized_by_their_certificates() {
    let authority = Authority::new();
    let node = authority.tls(TlsMode::Required, Role::Node, "prod").await;
    for (role, cluster, expected) in [
        (Role::Node, "prod", Some(Role::Node)),
        (Role::Operator, "prod", Some(Role::Operator)),
        (Role::Node, "test", None),
    ] {
        let client = authority.tls(TlsMode::Required, role, cluster).await;
        assert_eq!(exchange(&client, &node).await.unwrap(), expected);
        // Only a node of the same cluster is accepted as the other end.
        let reversed = exchange(&node, &client).await;
        assert_eq!(reversed.is_ok(), expected == Some(Role::Node));
    }
    let stranger = Authority::new();
    let stranger = stranger.tls(TlsMode::Required, Role::Node, "prod").await;
    assert!(is_tls_error(&exchange(&stranger, &node).await.unwrap_err()));
    assert!(!is_tls_error(&io::ErrorKind::ConnectionRefused.into()));
}

/// Sends bytes without TLS. Returns what the server answers if it rejects them.
async fn send_plain(server: &Tls, bytes: &[u8]) -> Option<String> {
    let (mut client, other) = tokio::io::duplex(4096);
    client.write_all(bytes).await.unwrap();
    client.shutdown().await.unwrap();
    if let Ok(mut accepted) = server.accept(other).await {
        let mut received = vec![0; bytes.len()];
        accepted.stream.read_exact(&mut received).await.unwrap();
        assert_eq!(received, bytes);
        return None;
    }
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    Some(answer)
}

#[tokio::test]
async fn the_mode_decides_whether_clients_need_tls() {
    let authority = Authority::new();
    let accepting = authority.tls(TlsMode::Accept, Role::Node, "prod").await;
    let requiring = authority.tls(TlsMode::Required, Role::Node, "prod").await;
    assert_eq!(send_plain(&accepting, b"GET / HTTP/1.1").await, None);
    let answer = send_plain(&requiring, b"GET / HTTP/1.1").await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(&format!("content-length: {}\r\n", body.len())));
    assert!(body.contains("requires TLS"), "{body}");
    assert_eq!(exchange(&accepting, &requiring).await.unwrap(), Some(Role::Node));
}

#[tokio::test]
async fn changed_certificates_are_reloaded_and_invalid_ones_are_not() {
    let authority = Authority::new();
    let directory = TempDir::new().unwrap();
    let path = directory.path();
    let certificates = authority.certificates(path, Role::Operator, "prod").await;
    let client = Tls::new(TlsMode::Required, "prod", Arc::clone(&certificates)).unwrap();
    let node = authority.tls(TlsMode::Required, Role::Node, "prod").await;
    assert_eq!(exchange(&client, &node).await.unwrap(), Some(Role::Operator));
    certificates.reload(None).await;
    assert_eq!(certificates.problem(), None);

    authority.issue(path, vec![name_of(Role::Node, "prod")]);
    certificates.reload(None).await;
    assert_eq!(exchange(&client, &node).await.unwrap(), Some(Role::Node));

    // Half of a renewal: the key does not match the certificate.
    let other = KeyPair::generate().unwrap().serialize_pem();
    std::fs::write(path.join("key.pem"), other).unwrap();
    certificates.reload(None).await;
    assert!(!certificates.problem().unwrap().is_in_use);
    std::fs::write(path.join("key.pem"), "?").unwrap();
    certificates.reload(None).await;
    let error = certificates.problem().unwrap().reason;
    assert!(error.ends_with("key.pem contains no private key in PEM format"), "{error}");
    assert_eq!(exchange(&client, &node).await.unwrap(), Some(Role::Node));
}
