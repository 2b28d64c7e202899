//! A consumer follows renewed certificates and brokers that have moved, without a restart of its node.

use std::fs;
use std::sync::{Arc, Mutex};

use abide_test_cluster::observe;
use serde_json::json;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use crate::setup::{Setup, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn a_client_certificate_is_renewed_and_a_broken_one_keeps_the_former() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    let [old, new] = ["old", "new"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
    let [authority, certificate, key] =
        ["ca.pem", "client.pem", "client.key"].map(|name| setup.cluster.folder().join(name));
    fs::write(&authority, setup.broker.certificate()).unwrap();
    fs::write(&certificate, old.cert.pem()).unwrap();
    fs::write(&key, old.signing_key.serialize_pem()).unwrap();
    setup.broker.trust_only(&old.cert.pem()).await;
    let properties = json!({
        "bootstrap.servers": setup.broker.mutual_address(),
        "security.protocol": "SSL",
        "ssl.ca.location": authority,
        "ssl.certificate.location": certificate,
        "ssl.key.location": key,
    });
    setup.add_cluster("mutual", properties).await;
    setup.subscribe("mutual/orders", json!({ "auto.offset.reset": "earliest" })).await;
    setup.write("orders", 0, b"a", "order").await;
    wait_for(&setup.endpoint, "order", 1).await;

    let mut expired = rcgen::CertificateParams::new(["expired".to_owned()]).unwrap();
    expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
    fs::write(&certificate, expired.self_signed(&old.signing_key).unwrap().pem()).unwrap();
    let problem = observe::problem(&setup.cluster, 0, "credential-invalid").await;
    assert!(problem["message"].as_str().unwrap().contains("has expired"), "{problem}");
    fs::write(&certificate, old.cert.pem()).unwrap();
    observe::healthy(&setup.cluster).await;

    // The key of the new certificate is missing, and the client has to connect again.
    fs::write(&certificate, new.cert.pem()).unwrap();
    observe::problem(&setup.cluster, 0, "credential-invalid").await;
    setup.broker.trust_only(&old.cert.pem()).await;
    setup.write("orders", 0, b"a", "order").await;
    wait_for(&setup.endpoint, "order", 2).await;

    fs::write(&key, new.signing_key.serialize_pem()).unwrap();
    setup.broker.trust_only(&new.cert.pem()).await;
    setup.write("orders", 0, b"a", "order").await;
    wait_for(&setup.endpoint, "order", 3).await;
    observe::healthy(&setup.cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_that_have_all_moved_are_found_without_a_flood_of_warnings() {
    let mut setup = Setup::start().await;
    setup.broker.create_topic("orders", 1).await;
    // Stands for a name that resolves to the current broker.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    setup.add_cluster("named", json!({ "bootstrap.servers": listener.local_addr().unwrap().to_string() })).await;
    let current = Arc::new(Mutex::new(setup.broker.address()));
    let resolved = Arc::clone(&current);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let address = resolved.lock().unwrap().clone();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut TcpStream::connect(address).await?).await });
        }
    });
    setup.subscribe("named/orders", json!({ "auto.offset.reset": "earliest" })).await;
    setup.write("orders", 0, b"a", "order").await;
    wait_for(&setup.endpoint, "order", 1).await;

    setup.broker.move_away().await;
    setup.wait_until_logged("Kafka session failed", 1).await;
    let warnings = setup.cluster.output(0).matches("WARN").count();
    assert!(warnings < 60, "{warnings} warnings until the client was replaced");
    *current.lock().unwrap() = setup.broker.address();
    setup.write("orders", 0, b"a", "order").await;
    wait_for(&setup.endpoint, "order", 2).await;
}
