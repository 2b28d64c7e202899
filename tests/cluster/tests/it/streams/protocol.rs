//! What Abide adds to the protocol, its limits, and the tools.

use abide_test_cluster::observe::{self, wait_for};
use abide_test_cluster::{Cluster, Options};
use http::Method;
use serde_json::json;

use super::{JSON, World, header};
use crate::abide::Abide;

const PATH: &str = "Chat/ada/a/b";

#[tokio::test(flavor = "multi_thread")]
async fn each_limit_has_its_error_and_loses_nothing() {
    let world = World::start(1, Options::small()).await;
    world.configure(json!({"stream_size_limit": "5 MiB"})).await;
    world.create(PATH).await;
    let text = |bytes: usize| json!("x".repeat(bytes - 2));
    let first = world.append(PATH, text(4 << 20)).await;
    let offset = header(first.expect_status(204), "stream-next-offset");
    for (message, words) in [(text((4 << 20) + 1), "4 MiB"), (text((1 << 20) + 1), "stream_size_limit")] {
        assert!(world.append(PATH, message).await.expect_status(413).text().contains(words));
    }
    let long = format!("Chat/ada/{}", "n".repeat(1024));
    let lost = format!("{PATH}?offset={}{}", &offset[..34], "0".repeat(16));
    for (method, path, headers, status, words) in [
        (Method::PUT, &*long, &[][..], 400, "1024 bytes"),
        (Method::GET, "Chat/ada", &[], 400, "SERVICE/KEY/NAME"),
        (Method::PUT, "Other/ada/a", &[], 404, "abide streams enable Other"),
        (Method::POST, PATH, &[("content-encoding", "gzip")], 415, "uncompressed"),
        (Method::PATCH, PATH, &[], 405, "PUT, POST"),
        (Method::GET, &lost, &[], 410, "read from -1"),
        (Method::PUT, "Chat/ada/fork", &[("stream-forked-from", "/a")], 501, "forks"),
    ] {
        let answer = world.request(method, path, headers, "").await;
        assert!(answer.expect_status(status).text().contains(words), "{}", answer.text());
    }
    world.append(PATH, "[1, 2]").await.expect_status(204);
    let large = world.request(Method::GET, PATH, &[], "").await;
    assert_eq!((large.json(), header(&large, "stream-next-offset")), (json!([text(4 << 20)]), offset));
    let rest = world.request(Method::GET, &format!("{PATH}?message=2"), &[], "").await;
    assert_eq!((rest.json(), header(&rest, "abide-first-message")), (json!([1, 2]), "1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_cannot_exceed_the_maximum_lifetime() {
    let world = World::start(1, Options { ingress: "max-stream-ttl = \"1h\"".to_owned(), ..Options::small() }).await;
    for expiry in [("stream-ttl", "3601"), ("stream-ttl", "315360000"), ("stream-expires-at", "2999-01-01T00:00:00Z")] {
        let answer = world.request(Method::PUT, PATH, &[expiry], "").await;
        assert!(answer.expect_status(400).text().contains("at most 3600 seconds"), "{}", answer.text());
    }
    world.request(Method::PUT, PATH, &[("stream-ttl", "3600")], "").await.expect_status(201);
    // The expiry of a link is a time within the limit.
    let link = async || world.request(Method::POST, &format!("{PATH}?link=30m"), &[], "").await.success();
    let link = observe::eventually("the node signs links", link).await;
    let soon = ("stream-expires-at", link["expiresAt"].as_str().unwrap());
    world.request(Method::PUT, "Chat/ada/soon", &[soon], "").await.expect_status(201);
    // The retention of the service is a day, and is not limited.
    world.create("Chat/ada/plain").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_does_not_run_the_html_of_a_writer() {
    let world = World::start(1, Options::small()).await;
    let page = world.request(Method::PUT, "Chat/ada/page", &[("content-type", "text/html")], "<script>").await;
    page.expect_status(201);
    let page = world.request(Method::GET, "Chat/ada/page", &[], "").await;
    assert!(header(&page, "content-security-policy").starts_with("sandbox;"));
    assert!(header(&page, "cache-control").starts_with("private"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_reader_keeps_its_stream_and_learns_of_its_deletion() {
    let world = World::start(1, Options::small()).await;
    // The first one would expire first.
    for path in [PATH, "Chat/ada/idle"] {
        world.request(Method::PUT, path, &[JSON, ("stream-ttl", "5")], "").await.expect_status(201);
    }
    let delete = async {
        wait_for(&world.cluster, 0, "select count(*) as found from sys_stream where name = 'idle'", 0).await;
        world.request(Method::DELETE, PATH, &[], "").await.expect_status(204);
    };
    let wait = async {
        let url = format!("{PATH}?offset=now&live=long-poll");
        while world.request(Method::GET, &url, &[], "").await.status == 204 {}
    };
    tokio::join!(wait, delete);
}

#[tokio::test(flavor = "multi_thread")]
async fn abide_enables_lists_and_follows_streams() {
    let world = World::start(1, Options::small()).await;
    let abide = Abide::at(&world.cluster, 0);
    let enabled = abide.json("streams enable Other --retention 0s --size-limit 1KiB");
    assert_eq!([&enabled[0]["stream_retention"], &enabled[0]["stream_size_limit"]], [&json!("0s"), &json!(1024)]);
    let headers = [("content-type", "text/plain"), ("stream-closed", "true")];
    world.request(Method::PUT, "Other/a%2Fb/log", &headers, "\u{1b}[2Jred\n").await.expect_status(201);
    world.create(PATH).await;
    world.append(PATH, "[{\"a\":\n1}, 2]").await.expect_status(204);

    let listed = abide.json("streams list Other");
    assert_eq!((listed.len(), &listed[0]["service_key"], listed[0].get("expires_at")), (1, &json!("a/b"), None));
    assert!(abide.prints("streams").contains("Other/a%2Fb/log"));
    assert!(!abide.prints("streams follow Other/a%2Fb/log").contains('\u{1b}'));
    assert_eq!(abide.json("streams follow Other/a%2Fb/log"), [json!({"text": "\u{1b}[2Jred\n"})]);
    assert_eq!(abide.json(&["streams", "follow", PATH, "--no-wait"]), [json!({"a": 1}), json!(2)]);
    abide.rejects("streams follow Chat/bob/a", 1, "does not exist");

    let following = tokio::task::spawn_blocking(move || abide.json(&["streams", "follow", PATH]));
    world.request(Method::POST, PATH, &[JSON, ("stream-closed", "true")], "3").await.expect_status(204);
    assert_eq!(following.await.unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn abide_lists_readable_names_that_it_can_follow() {
    let world = World::start(1, Options::small()).await;
    let abide = Abide::at(&world.cluster, 0);
    for (path, shown) in [
        ("Chat/%E5%BC%A0/%E5%9B%9E%E7%AD%94", "Chat/张/回答"),
        ("Chat/a%2Fb%40c/%252F", "Chat/a%2Fb@c/%252F"),
        ("Chat/ada/a%0A%1B", "Chat/ada/a%0A%1B"),
    ] {
        world.request(Method::PUT, path, &[JSON], json!(path).to_string()).await.expect_status(201);
        assert!(abide.prints("streams").contains(shown), "{shown}");
        assert_eq!(abide.json(&["streams", "follow", shown, "--no-wait"]), [json!(path)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disabled_stream_can_be_printed_whole_and_deleted() {
    let world = World::start(1, Options::small()).await;
    let abide = Abide::at(&world.cluster, 0);
    let headers = [("content-type", "application/jsonl"), ("stream-closed", "true")];
    let text = "{\"a\":1}\n".repeat(100);
    let created = world.request(Method::PUT, PATH, &headers, text.clone()).await;
    created.expect_status(201);
    abide.prints("streams disable Chat");
    assert_eq!(abide.prints(&["streams", "follow", PATH]), text.trim_end());
    assert_eq!(abide.json(&["streams", "follow", PATH]), [json!({ "text": text })]);
    for (method, status) in [(Method::GET, 404), (Method::DELETE, 204), (Method::DELETE, 404)] {
        world.request(method, PATH, &[], "").await.expect_status(status);
    }
    assert!(abide.json("streams list").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_streams_and_exposes_the_offsets_that_it_lacks() {
    let mut world = World::start(1, Options::small()).await;
    let place = tempfile::tempdir().unwrap();
    let to = format!("file://{}", place.path().display());
    world.create(PATH).await;
    world.append(PATH, json!("x".repeat(100_000))).await.expect_status(204);
    let kept = world.append(PATH, 1).await;
    world.cluster.operator(&["backup", "create", "--to", &to]).await;
    let lost = world.append(PATH, 2).await;

    world.cluster = Cluster::start(1, Options { unprovisioned: true, ..Options::small() }).await;
    observe::rows(&world.cluster, &["--yes", "backup", "restore", "--resume", "--from", &to], |_| true).await;
    world.cluster.wait_until_serving().await;
    world.until_messages(0, PATH, 2).await;
    world.append(PATH, 3).await.expect_status(204);
    let read_after = async |answer| {
        let path = format!("{PATH}?offset={}", header(answer, "stream-next-offset"));
        world.request(Method::GET, &path, &[], "").await
    };
    assert_eq!(read_after(&kept).await.expect_success(), json!([3]));
    read_after(&lost).await.expect_status(410);
    assert_eq!(world.request(Method::GET, PATH, &[], "").await.body.len(), 100_008);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_read_has_a_long_chat_in_one_response() {
    let world = World::start(1, Options::small()).await;
    let path = "Chat/ada/answer";
    world.create(path).await;
    // Appends above 64 KiB are stored apart. Each of them ends a page, so these are 80 pages.
    let sizes = [70_000, 10, 20_000].repeat(40).into_iter().enumerate();
    let messages = Vec::from_iter(sizes.map(|(index, size)| json!(format!("{index}{}", "x".repeat(size)))));
    for message in &messages {
        world.append(path, message).await.expect_status(204);
    }
    let read = world.request(Method::GET, path, &[], "").await;
    assert_eq!(header(&read, "stream-up-to-date"), "true");
    assert!(read.expect_success() == json!(messages));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_read_is_filled_to_4_mib_and_the_next_one_has_the_rest() {
    let world = World::start(1, Options::small()).await;
    let text = ("content-type", "text/plain");
    world.request(Method::PUT, PATH, &[text], "a").await.expect_status(201);
    let large = "b".repeat((4 << 20) - 2);
    for body in [large.clone(), "c".to_owned()] {
        world.request(Method::POST, PATH, &[text], body).await.expect_status(204);
    }
    world.request(Method::POST, PATH, &[text, ("stream-closed", "true")], "d").await.expect_status(204);
    let first = world.request(Method::GET, PATH, &[], "").await;
    assert!(first.text() == format!("a{large}c"), "{} bytes", first.body.len());
    assert!(!first.headers.contains_key("stream-up-to-date") && !first.headers.contains_key("stream-closed"));
    let next = format!("{PATH}?offset={}", header(&first, "stream-next-offset"));
    let rest = world.request(Method::GET, &next, &[], "").await;
    assert_eq!(rest.text(), "d");
    assert_eq!(header(&rest, "stream-closed"), "true");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_was_followed_to_its_close_is_gone_after_its_deletion() {
    let world = World::start(1, Options::small()).await;
    let path = "Chat/ada/answer";
    world.request(Method::PUT, path, &[JSON], "0").await.expect_status(201);
    // From this read on, the ingress follows the stream.
    let first = world.request(Method::GET, &format!("{path}?live=long-poll&offset=-1"), &[], "").await;
    let poll = format!("{path}?live=long-poll&offset={}", header(&first, "stream-next-offset"));
    world.request(Method::POST, path, &[JSON, ("stream-closed", "true")], "1").await.expect_status(204);
    let read = world.request(Method::GET, &poll, &[], "").await;
    assert_eq!(header(&read, "stream-closed"), "true");
    world.request(Method::DELETE, path, &[], "").await.expect_status(204);
    world.request(Method::GET, &poll, &[], "").await.expect_status(404);
}
