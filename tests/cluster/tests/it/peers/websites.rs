//! A page of another website runs nothing at any port. The suite `browser` checks that these are a browser's headers.

use abide_test_cluster::{Cluster, Options, drill};
use http::Method;

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_another_website_runs_no_handler() {
    let options = Options { ingress: "allowed-origins = ['https://shop.example']".to_owned(), ..Options::small() };
    let cluster = Cluster::start(1, options).await;
    drill::register(&cluster).await;
    let url = format!("{}/DrillCounter/ada/add", cluster.ingress(0));
    let cross_site = ("sec-fetch-site", "cross-site");
    let rebound = format!("other.example:{}", cluster.ingress(0).rsplit(':').next().unwrap());
    let mut expected = 0;
    for (method, headers, is_allowed) in [
        (Method::POST, vec![("origin", "https://other.example"), cross_site], false),
        (Method::POST, vec![("origin", "null"), cross_site], false),
        (Method::GET, vec![cross_site, ("sec-fetch-mode", "no-cors"), ("sec-fetch-dest", "image")], false),
        (Method::GET, vec![("host", &rebound), ("user-agent", "Mozilla/5.0")], false),
        (Method::GET, vec![cross_site, ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", "document")], true),
        (Method::POST, vec![("origin", "https://shop.example"), cross_site], true),
        (Method::POST, vec![("origin", "http://localhost:3000"), cross_site], true),
    ] {
        let answer = cluster.api().request(method, &url, &headers, "").await.unwrap();
        assert_eq!(answer.status, if is_allowed { 200 } else { 403 }, "{headers:?}: {}", answer.text());
        expected += u64::from(is_allowed);
        assert_eq!(drill::count(&cluster, 0, "ada").await, expected, "{headers:?}");
    }
}

/// A page can send any bytes without permission, as long as it gives them no type and cannot read the response.
#[tokio::test(flavor = "multi_thread")]
async fn the_node_port_takes_no_request_of_a_page_for_grpc() {
    const EMPTY_MESSAGE: &[u8] = &[0; 5];
    let cluster = Cluster::start(1, Options::small()).await;
    let url = format!("http://{}/abide.operations.Operations/HoldUpgrade", cluster.node_address(0));
    for headers in [&[("origin", "https://other.example")], &[("content-type", "application/grpc")]] {
        cluster.api().request(Method::POST, &url, headers, EMPTY_MESSAGE).await.unwrap().expect_status(404);
    }
}
