//! Compares the responses to a few hundred valid and invalid requests with those that existing clients expect.
//!
//! `ABIDE_TEST_OTHER_INGRESS=host:port cargo test --test it ingress:: -- --ignored` prints the responses of another
//! server. Register the services of `services/typescript/ingress.js` there first.

use abide_test_cluster::{Cluster, Language, Options, Services, requests};

const REQUESTS: &str = include_str!("../../requests/ingress.txt");

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_those_that_clients_expect() {
    let services = Services::start(Language::Ingress).await;
    let config = "networking.message-size-limit = \"1 MiB\"";
    // The other server lets every website call.
    let ingress = "allowed-origins = ['*']".to_owned();
    let options = Options { ingress, ..Options::small().with_config(config) };
    let mut cluster = Cluster::start(1, options).await;
    cluster.register(&services.uri()).await;

    let ingress = cluster.ingress(0);
    let address = ingress.strip_prefix("http://").unwrap();
    let transcript = requests::transcript(REQUESTS, address).await;
    expect_test::expect_file!["../../requests/ingress.answers.txt"].assert_eq(&transcript);
    cluster.assert_running();
}

#[tokio::test]
#[ignore = "prints the responses of a running server"]
async fn print_the_responses_of_another_server() {
    let address = std::env::var("ABIDE_TEST_OTHER_INGRESS").unwrap();
    println!("{}", requests::transcript(REQUESTS, &address).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_port_names_the_other_and_logs_follow_the_time_zone() {
    let mut cluster = Cluster::prepare(1, Options::small());
    cluster.set_environment(0, vec![("TZ".to_owned(), "Asia/Kathmandu".to_owned())]);
    cluster.start_nodes().await;
    let admin = cluster.admin(0);
    let ingress = cluster.ingress(0);
    for (wrong, path, status, right) in [
        (&admin, "/Greeter/greet", 404, &ingress),
        (&ingress, "/ui/", 400, &admin),
        (&ingress, "/ui/cluster", 404, &admin),
        (&ingress, "/deployments", 400, &admin),
    ] {
        let text = cluster.api().get(&format!("{wrong}{path}")).await.expect_status(status).text();
        assert!(text.contains(right.rsplit(':').next().unwrap()), "{path}: {text}");
    }
    assert!(cluster.output(0).contains("+05:45"));
}
