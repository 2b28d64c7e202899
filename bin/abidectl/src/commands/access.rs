//! `abidectl access ca`: creates certificates for nodes and operators.
//!
//! The subject of the authority's certificate names the cluster, so that later commands need no option for it.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use abide_tls::{Role, name_of, own_name_of};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::cli::Ca;
use crate::failure::Failure;

/// The lifetime of the authority and of the operators' certificate.
const AUTHORITY_DAYS: u16 = 3650;
/// The lifetime of the certificates of nodes that are created with the authority.
const NODE_DAYS: u16 = 365;
/// What precedes the name of the cluster in the subject of the authority.
const SUBJECT: &str = "Abide cluster ";

pub(crate) fn run(command: &Ca) -> Result<String, Failure> {
    match command {
        Ca::Init { cluster_name, nodes, if_needed, nodes_dir, folder } => {
            let text = init_with_nodes(cluster_name, nodes, *if_needed, &folder.path)?;
            if let Some(to) = nodes_dir {
                copy_for_nodes(nodes, &folder.path, to)?;
            }
            Ok(text)
        }
        Ca::Issue { node, host, days, shared, folder } => issue(node, *shared, host, *days, &folder.path),
    }
}

/// Creates the authority unless it exists and `keeps` is set, and the certificates of `nodes`.
fn init_with_nodes(cluster: &str, nodes: &[String], keeps: bool, folder: &Path) -> Result<String, Failure> {
    let text = if keeps && folder.join("ca.pem").exists() { String::new() } else { init(cluster, folder)? };
    for node in nodes {
        let hosts = [node.clone(), "localhost".to_owned()];
        issue(node, false, &hosts, NODE_DAYS, folder)?;
    }
    Ok(text)
}

/// Copies the certificates, and all keys but that of the authority.
fn copy_for_nodes(nodes: &[String], from: &Path, to: &Path) -> Result<(), Failure> {
    create_folder(to)?;
    let holders = nodes.iter().map(String::as_str).chain(["operator"]);
    let names = holders.flat_map(|holder| [format!("{holder}.pem"), format!("{holder}.key")]);
    for name in names.chain(["ca.pem".to_owned()]) {
        write(&to.join(&name), &read(from, &name)?)?;
    }
    Ok(())
}

fn read(folder: &Path, name: &str) -> Result<String, Failure> {
    let path = folder.join(name);
    abide_input::text::read(&path).map_err(|source| Failure::File { action: "read", path, source })
}

fn init(cluster: &str, folder: &Path) -> Result<String, Failure> {
    create_folder(folder)?;
    let path = folder.join("ca.key");
    if path.exists() {
        return Err(Failure::File { action: "replace", path, source: io::ErrorKind::AlreadyExists.into() });
    }
    let key = KeyPair::generate().map_err(invalid)?;
    let params = authority(cluster)?;
    let certificate = params.self_signed(&key).map_err(invalid)?;
    write(&path, &key.serialize_pem())?;
    let issuer = Issuer::new(params, key);
    let names = vec![name_of(Role::Operator, cluster)];
    create("operator", names, AUTHORITY_DAYS, &issuer, folder)?;
    // Last, because `issue` needs it.
    write(&folder.join("ca.pem"), &certificate.pem())?;
    let folder = folder.display();
    Ok(format!(
        "Created the authority in {folder}. Keep {folder}/ca.key in a safe place: it can create certificates for new \
         nodes and operators.\n"
    ))
}

fn issue(node: &str, is_shared: bool, hosts: &[String], days: u16, folder: &Path) -> Result<String, Failure> {
    let certificates = read(folder, "ca.pem")?;
    let key = KeyPair::from_pem(&read(folder, "ca.key")?).map_err(invalid)?;
    let cluster = &cluster_of(&certificates, &key).ok_or_else(|| Failure::File {
        action: "use",
        path: folder.join("ca.pem"),
        source: io::Error::other("it lacks the certificate that `abidectl access ca init` has created for ca.key"),
    })?;
    let issuer = Issuer::new(authority(cluster)?, key);
    let mut names = vec![name_of(Role::Node, cluster)];
    names.extend(own_name_of(node, cluster).filter(|_| !is_shared));
    names.extend(hosts.iter().cloned());
    create(node, names, days, &issuer, folder)?;
    let path = folder.join(node);
    Ok(format!("Created {0}.pem and {0}.key.\n", path.display()))
}

/// The cluster that the certificate of `key` names. During a rotation, the file also has another authority.
fn cluster_of(certificates: &str, key: &KeyPair) -> Option<String> {
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(CertificateDer::pem_slice_iter(certificates.as_bytes()).flatten());
    let own = authorities.roots.iter().find(|root| root.subject_public_key_info.ends_with(key.public_key_raw()))?;
    // The common name is the only part of the subject, so the subject ends with it.
    let subject = String::from_utf8_lossy(&own.subject);
    Some(subject.split_once(SUBJECT)?.1.to_owned())
}

fn authority(cluster: &str) -> Result<CertificateParams, Failure> {
    let mut params = valid_for(Vec::new(), AUTHORITY_DAYS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let name = format!("{SUBJECT}{cluster}");
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

/// Parameters of a certificate that is valid from yesterday, because clocks differ.
fn valid_for(names: Vec<String>, days: u16) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(names).map_err(invalid)?;
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(Timestamp::now().as_second().unsigned_abs());
    let day = Duration::from_hours(24);
    params.not_before = now - day;
    params.not_after = now + day * u32::from(days);
    Ok(params)
}

/// Creates `<name>.pem` and `<name>.key`.
fn create(
    name: &str,
    names: Vec<String>,
    days: u16,
    issuer: &Issuer<'_, KeyPair>,
    folder: &Path,
) -> Result<(), Failure> {
    let mut params = valid_for(names, days)?;
    params.distinguished_name.push(DnType::CommonName, name);
    // RFC 5280 requires the identifiers of both keys, and strict clients such as Python 3.13 check them. rcgen writes
    // that of the subject only together with the basic constraints.
    params.use_authority_key_identifier_extension = true;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(invalid)?;
    let certificate = params.signed_by(&key, issuer).map_err(invalid)?;
    write(&folder.join(format!("{name}.key")), &key.serialize_pem())?;
    write(&folder.join(format!("{name}.pem")), &certificate.pem())
}

/// Creates a folder for keys, unless it exists. Other users cannot read it.
fn create_folder(path: &Path) -> Result<(), Failure> {
    fs::DirBuilder::new().recursive(true).mode(0o770).create(path).map_err(cannot_write(path))
}

/// Replaces a file. Only its owner can read it.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let temporary = path.with_added_extension("tmp");
    let written = || -> io::Result<()> {
        let mut options = fs::OpenOptions::new();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    written().map_err(cannot_write(path))
}

fn cannot_write(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    let path = path.to_owned();
    move |source| Failure::File { action: "write", path, source }
}

fn invalid(error: rcgen::Error) -> Failure {
    Failure::Certificate(error)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {

    use abide_tls::{CertificateFiles, Certificates};

    use super::*;

    #[tokio::test]
    async fn nodes_and_operators_get_certificates_that_only_their_owner_can_read() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = std::env::temp_dir().join(format!("abidectl-access-{}", std::process::id()));
        init("prod", &folder).unwrap();
        assert!(init("prod", &folder).is_err(), "the authority is kept");
        assert_eq!(fs::metadata(&folder).unwrap().permissions().mode() & 0o007, 0);
        let hosts = ["node1.example.com".to_owned(), "10.0.0.1".to_owned()];
        for _ in 0..2 {
            issue("node1", false, &hosts, 30, &folder).unwrap();
        }
        for name in ["node1", "operator"] {
            let key = folder.join(format!("{name}.key"));
            let mode = fs::metadata(&key).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            let files = CertificateFiles {
                certificate: folder.join(format!("{name}.pem")),
                key,
                authority: folder.join("ca.pem"),
            };
            Certificates::load(files).await.unwrap();
        }
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn the_folder_of_the_nodes_lacks_the_key_of_the_authority() {
        let path = std::env::temp_dir().join(format!("abidectl-nodes-{}", std::process::id()));
        let nodes = ["node1".to_owned()];
        let copy = path.join("nodes");
        for _ in 0..2 {
            init_with_nodes("prod", &nodes, true, &path).unwrap();
            copy_for_nodes(&nodes, &path, &copy).unwrap();
        }
        let mut names = Vec::from_iter(fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().file_name()));
        names.sort();
        assert_eq!(names, ["ca.pem", "node1.key", "node1.pem", "operator.key", "operator.pem"]);
        assert_eq!(read(&copy, "node1.pem").unwrap(), read(&path, "node1.pem").unwrap());
        fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn only_a_shared_certificate_is_not_limited_to_its_node() {
        let path = std::env::temp_dir().join(format!("abidectl-shared-{}", std::process::id()));
        init("prod", &path).unwrap();
        for is_shared in [false, true] {
            issue("node1", is_shared, &[], 30, &path).unwrap();
            let mut openssl = std::process::Command::new("openssl");
            let openssl = openssl.args(["x509", "-noout", "-text", "-in", "node1.pem"]);
            let text = String::from_utf8(openssl.current_dir(&path).output().unwrap().stdout).unwrap();
            assert!(text.contains("DNS:node.prod.abide"), "{text}");
            assert_eq!(text.contains("DNS:node1.node.prod.abide"), !is_shared);
        }
        fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn certificates_pass_the_strict_checks_of_openssl() {
        let path = std::env::temp_dir().join(format!("abidectl-strict-{}", std::process::id()));
        init_with_nodes("prod", &["node1".to_owned()], false, &path).unwrap();
        for purpose in ["sslserver", "sslclient"] {
            let output = std::process::Command::new("openssl")
                .args(["verify", "-x509_strict", "-purpose", purpose, "-CAfile", "ca.pem"])
                .args(["node1.pem", "operator.pem"])
                .current_dir(&path)
                .output()
                .expect("openssl is installed");
            assert!(output.status.success(), "{output:?}");
        }
        fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn certificates_of_nodes_are_renewed_with_the_same_authority() {
        let path = std::env::temp_dir().join(format!("abidectl-renew-{}", std::process::id()));
        let nodes = ["node1".to_owned()];
        let read = |file: &str| fs::read_to_string(path.join(file)).unwrap();
        init_with_nodes("prod", &nodes, true, &path).unwrap();
        let authority = read("ca.pem");
        let node = read("node1.pem");
        init_with_nodes("prod", &nodes, true, &path).unwrap();
        assert_eq!(read("ca.pem"), authority);
        assert_ne!(read("node1.pem"), node);
        fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn the_cluster_comes_from_the_certificate_of_the_key_however_the_file_was_saved() {
        let [folder, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        init("shop", folder.path()).unwrap();
        init("other", other.path()).unwrap();
        let [own, foreign] = [&folder, &other].map(|folder| read(folder.path(), "ca.pem").unwrap());
        let key = KeyPair::from_pem(&read(folder.path(), "ca.key").unwrap()).unwrap();
        let with_title = format!("cluster: shop\n{own}");
        for saved in [format!("\u{feff}{own}"), with_title, own.replace('\n', "\r\n"), format!("{foreign}{own}")] {
            fs::write(folder.path().join("ca.pem"), saved).unwrap();
            assert_eq!(cluster_of(&read(folder.path(), "ca.pem").unwrap(), &key).as_deref(), Some("shop"));
        }
        fs::write(folder.path().join("ca.pem"), foreign).unwrap();
        assert!(issue("node1", false, &[], 1, folder.path()).is_err());
    }
}
