//! A node checks each renewed certificate as its peers will.

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::date_time_ymd;

use super::*;

/// The node `node1` of the cluster `prod`, with the files of its certificates.
struct Node {
    directory: TempDir,
    tls: Tls,
}

impl Node {
    async fn start(authority: &Authority) -> Self {
        let directory = TempDir::new().unwrap();
        let certificates = authority.certificates(directory.path(), Role::Node, "prod").await;
        Self { directory, tls: Tls::new(TlsMode::Required, "prod", certificates).unwrap() }
    }

    /// Replaces the certificate and the key with usable ones, except for `change`.
    fn renew(&self, authority: &Authority, change: impl FnOnce(&mut CertificateParams)) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([name_of(Role::Node, "prod")]).unwrap();
        params.extended_key_usages = vec![ServerAuth, ClientAuth];
        change(&mut params);
        self.write("certificate.pem", &params.signed_by(&key, &authority.0).unwrap().pem());
        self.write("key.pem", &key.serialize_pem());
    }

    fn trust(&self, authorities: &[&Authority]) {
        self.write("ca.pem", &authorities.iter().map(|authority| authority.0.pem()).collect::<String>());
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.directory.path().join(file), text).unwrap();
    }

    /// Reloads the files in the middle of `year`. Returns their defect, and which certificate is in use.
    async fn reload(&self, year: i32) -> String {
        let seconds = date_time_ymd(year, 7, 1).unix_timestamp().unsigned_abs();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        self.tls.certificates.reload(Some(Holder { names: &self.tls.names, node: "node1", now })).await;
        let Some(problem) = self.tls.certificates.problem() else {
            return "valid".to_owned();
        };
        let (_, defect) = problem.reason.split_once("certificate.pem: ").unwrap();
        format!("{}: {defect}", if problem.is_in_use { "in use" } else { "not used" })
    }

    /// Whether connections with a node of `authority` work in both directions.
    async fn works_with(&self, authority: &Authority) -> bool {
        let peer = authority.tls(TlsMode::Required, Role::Node, "prod").await;
        exchange(&self.tls, &peer).await.is_ok() && exchange(&peer, &self.tls).await.is_ok()
    }

    fn expires_in(&self, year: i32) -> bool {
        let until = self.tls.certificates.lifetimes().certificate.unwrap().until;
        until == date_time_ymd(year, 1, 1).unix_timestamp().unsigned_abs() * 1000
    }
}

fn set_names(params: &mut CertificateParams, names: &[&str]) {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    params.subject_alt_names = CertificateParams::new(names).unwrap().subject_alt_names;
}

#[tokio::test]
async fn a_defective_renewal_is_named_and_the_former_certificate_stays() {
    type Change = fn(&mut CertificateParams);
    let cases: [(Change, &str); 6] = [
        (|params| params.extended_key_usages = vec![ServerAuth], "its extended key usage lacks clientAuth"),
        (|params| params.extended_key_usages = vec![ClientAuth], "its extended key usage lacks serverAuth"),
        (|params| params.not_after = date_time_ymd(2001, 1, 1), "it has expired"),
        (|params| params.not_before = date_time_ymd(3000, 1, 1), "it is not valid yet"),
        (|params| set_names(params, &["node1.example.com"]), "it lacks the name node.prod.abide"),
        (|params| set_names(params, &["node.prod.abide", "node2.node.prod.abide"]), "it is limited to other nodes"),
    ];
    let authority = Authority::new();
    let node = Node::start(&authority).await;
    for (change, defect) in cases {
        node.renew(&authority, change);
        let found = node.reload(2030).await;
        assert!(found.starts_with(&format!("not used: {defect}")), "{found}");
        assert!(node.works_with(&authority).await, "{defect}");
    }
    node.renew(&Authority::new(), |_| {});
    assert!(node.reload(2030).await.starts_with("not used: no authority"));
    assert!(node.works_with(&authority).await);

    node.renew(&authority, |params| set_names(params, &["node.prod.abide", "node1.node.prod.abide"]));
    assert_eq!(node.reload(2030).await, "valid");
}

#[tokio::test]
async fn a_certificate_is_used_as_soon_as_it_is_valid() {
    let authority = Authority::new();
    let node = Node::start(&authority).await;
    node.renew(&authority, |params| {
        params.not_before = date_time_ymd(2031, 1, 1);
        params.not_after = date_time_ymd(2033, 1, 1);
    });
    assert!(node.reload(2030).await.starts_with("not used: it is not valid yet"));
    assert!(!node.expires_in(2033));
    assert_eq!(node.reload(2031).await, "valid");
    assert!(node.expires_in(2033));
    assert!(node.reload(2033).await.starts_with("in use: it has expired"));
}

#[tokio::test]
async fn the_former_certificate_stays_only_while_it_passes() {
    let authority = Authority::new();
    let node = Node::start(&authority).await;
    node.renew(&authority, |params| params.not_after = date_time_ymd(2031, 1, 1));
    assert_eq!(node.reload(2030).await, "valid");
    node.renew(&authority, |params| params.extended_key_usages = vec![ServerAuth]);
    assert_eq!(node.reload(2030).await, "not used: its extended key usage lacks clientAuth");
    assert!(node.expires_in(2031));
    assert_eq!(node.reload(2031).await, "in use: its extended key usage lacks clientAuth");
    assert!(!node.expires_in(2031));
}

#[tokio::test]
async fn a_node_without_peers_uses_any_certificate() {
    let node = Node::start(&Authority::new()).await;
    node.renew(&Authority::new(), |params| {
        params.extended_key_usages = vec![ServerAuth];
        params.not_after = date_time_ymd(2040, 1, 1);
    });
    let stop = CancellationToken::new();
    stop.cancel();
    node.tls.follow("node1", || false, stop.clone()).await;
    assert_eq!(node.tls.certificates.problem(), None);
    assert!(node.expires_in(2040));

    node.tls.follow("node1", || true, stop).await;
    assert!(node.tls.certificates.problem().unwrap().is_in_use);
}

#[tokio::test]
async fn each_step_of_a_rotation_of_the_authority_is_valid() {
    let old = Authority::new();
    let new = Authority::new();
    let node = Node::start(&old).await;
    node.trust(&[&old, &new]);
    assert_eq!(node.reload(2030).await, "valid");
    node.renew(&new, |_| {});
    assert_eq!(node.reload(2030).await, "valid");
    node.trust(&[&new]);
    assert_eq!(node.reload(2030).await, "valid");
    assert!(node.works_with(&new).await);
    assert!(!node.works_with(&old).await);
}

#[tokio::test]
async fn the_authorities_change_although_the_certificate_is_defective() {
    let own = Authority::new();
    let other = Authority::new();
    let node = Node::start(&own).await;
    let peer = Node::start(&other).await;
    peer.trust(&[&own, &other]);
    assert_eq!(peer.reload(2030).await, "valid");

    node.renew(&own, |params| params.extended_key_usages = vec![ServerAuth]);
    node.trust(&[&own, &other]);
    assert!(node.reload(2030).await.starts_with("not used"));
    assert!(exchange(&node.tls, &peer.tls).await.is_ok());
    node.trust(&[&own]);
    assert!(node.reload(2030).await.starts_with("not used"));
    assert!(exchange(&node.tls, &peer.tls).await.is_err());
}
