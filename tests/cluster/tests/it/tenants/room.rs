//! Who is refused, and who waits, when connections or memory are short.

use std::iter::repeat_n;

use abide_test_cluster::observe::metric;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::io::AsyncReadExt as _;

use super::*;

/// Waits until the ingress has this many requests that it has not answered.
async fn until_in_progress(world: &World, count: usize) {
    eventually(&format!("{count} requests in progress"), async || {
        let open = metric(&world.cluster, 0, "abide_ingress_requests_in_progress").await;
        require(open as usize == count, open)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_new_calls_of_a_limited_tenant_are_refused() {
    let world = World::start(1024, LITTLE_ROOM).await;
    let noisy = Target::scoped("noisy", "Job/h0");
    let input = work("noisy", "end");
    let url = format!("{}/{}", world.cluster.ingress(0), noisy.path("call"));
    let call = async |key| {
        let headers = [("content-type", "application/json"), ("idempotency-key", key)];
        let api = world.cluster.api();
        api.request(Method::POST, &url, &headers, input.to_string()).await.unwrap()
    };
    call("old").await.expect_status(200);
    world.rule("noisy", json!({"paused": true})).await;
    let flood = world.flood(repeat_n(noisy.clone(), 300), &input, HOUR);
    world.settle(&flood, 1, 300).await;
    // A call may have been refused while others were on their way out.
    let refused = eventually("a refusal", async || {
        let flood = world.flood(repeat_n(noisy.clone(), 1), &input, HOUR);
        world.settle(&flood, world.accepted().await, 1).await;
        require(flood.statuses() == [429], flood.statuses())?;
        Ok(call("new").await)
    });
    let refused = refused.await;
    assert!(refused.expect_status(429).text().contains("no room"));
    assert!(metric(&world.cluster, 0, "abide_calls_refused_total").await > 100.0);
    call("old").await.expect_status(200);

    let other = async |tenant| {
        let target = Target::scoped(format!("tenant{tenant}"), "Job/h0");
        world.send(&target, "", &input).await;
        world.call(&target, &input).await
    };
    join_all((0..20).map(other)).await;
    world.rule("noisy", json!({"paused": false})).await;
    eventually("the accepted calls succeed", async || {
        let statuses = flood.statuses();
        require(statuses.len() == 300, statuses.len())
    })
    .await;
    let succeeded = flood.statuses().iter().filter(|status| **status == 200).count();
    assert!((140..=170).contains(&succeeded), "{succeeded}");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_whose_clients_have_left_take_no_room() {
    let world = World::start(1024, LITTLE_ROOM).await;
    let carts = || (0..100).map(|user| Target::new(format!("Page/user{user}/write")));
    for round in 0..8 {
        let flood = world.flood(carts(), &work("noisy", "fail"), HOUR);
        world.settle(&flood, 100 * round, 100).await;
        assert_eq!(flood.statuses(), [0; 0]);
        drop(flood);
        until_in_progress(&world, 0).await;
    }
    let report = async |number| {
        tokio::time::sleep(number * Duration::from_millis(600)).await;
        let input = json!({"who": "quiet", "ms": 1500});
        world.call(&Target::new("Page/mine/write"), &input).await
    };
    join_all((0..4).map(report)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_shared_calls_refuses_only_its_key() {
    let world = World::start(2, "").await;
    let hot = Target::new("Page/hot/read");
    let input = work("noisy", "hold");
    let flood = world.flood(repeat_n(hot.clone(), 600), &input, HOUR);
    world.settle(&flood, 0, 600).await;
    eventually("the key is overloaded", async || {
        let flood = world.flood(repeat_n(hot.clone(), 1), &input, HOUR);
        tokio::time::sleep(Duration::from_millis(500)).await;
        require(flood.statuses() == [429], flood.statuses())
    })
    .await;
    let keys = (0..60).map(|user| Target::new(format!("Page/user{user}/read")));
    let before = world.accepted().await;
    let others = world.flood(keys, &work("quiet", "end"), HOUR);
    world.settle(&others, before, 60).await;
    while others.statuses().len() < 60 {
        world.release_one().await;
    }
    assert_eq!(others.statuses(), [200; 60]);
    assert!(count(&world.starts().await, "noisy") < 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_sends_continue_when_memory_is_free_beside_slow_ones() {
    const LENGTH: usize = 1 << 20;
    let world = World::start(1024, LITTLE_ROOM).await;
    let target = Target::new("Job/h0");
    let finish = async |mut upload: TcpStream| {
        upload.write_all(b" ").await.unwrap();
        let mut status = [0; 12];
        upload.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 202");
    };
    // The burst takes the memory of the handler, and the slow one exceeds the budget.
    let mut burst = Vec::new();
    for _ in 0..6 {
        burst.push(world.upload(&target, LENGTH, 1).await);
    }
    let slow = world.upload(&target, LENGTH, 1).await;
    let input = json!({"padding": "x".repeat(LENGTH)});
    let later = join_all((0..20).map(|_| world.send(&target, "", &input)));
    let end_burst = async {
        until_in_progress(&world, 6 + 1 + 20).await;
        join_all(burst.into_iter().map(finish)).await;
    };
    tokio::join!(later, end_burst);
    finish(slow).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attachments_to_a_paused_handler_refuse_no_others() {
    let world = World::start(1024, LITTLE_ROOM).await;
    world.rule("service:Job/h0", json!({"paused": true})).await;
    let mut attachments = FuturesUnordered::new();
    for _ in 0..230 {
        let id = world.send(&Target::new("Job/h0"), "", &json!({})).await;
        let cluster = &world.cluster;
        attachments.push(async move { cluster.attach(0, &id).await.status });
    }
    assert_eq!(attachments.by_ref().take(50).collect::<Vec<_>>().await, [503; 50]);
    for handler in ["Job/h1", "Calm/work", "Page/a/write"] {
        let id = world.send(&Target::new(handler), "", &work("quiet", "end")).await;
        assert_eq!(world.cluster.attach(0, &id).await.expect_success(), "quiet");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_that_wait_for_memory_do_not_block_their_http2_connection() {
    let world = World::start(1024, LITTLE_ROOM).await;
    let noisy = Target::scoped("noisy", "Job/h0");
    // One takes the memory of its scope, and one exceeds the budget.
    let mut slow = Vec::new();
    for length in [6 << 20, 8 << 20] {
        slow.push(world.upload(&noisy, length, length - (100 << 10)).await);
    }
    let client = reqwest::Client::builder().http2_prior_knowledge().no_proxy();
    let client = client.build().unwrap();
    let post = |path: String, padding: usize| {
        let request = client.post(format!("{}/{path}", world.cluster.ingress(0)));
        let body = json!({"padding": "x".repeat(padding)}).to_string();
        let answer = request.header("content-type", "application/json").body(body).send();
        tokio::spawn(async { answer.await.unwrap().status() })
    };
    let waiting = Vec::from_iter((0..40).map(|_| post(noisy.path("send"), 1 << 20)));
    until_in_progress(&world, slow.len() + waiting.len()).await;
    let quiet = post(Target::scoped("quiet", "Job/h0").path("call"), 200_000);
    assert_eq!(quiet.await.unwrap(), 200);
    assert!(!waiting.iter().any(|send| send.is_finished()));
    drop(slow);
    for send in waiting {
        assert_eq!(send.await.unwrap(), 202);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http2_connection_counts_for_its_tenant_until_its_last_call_has_ended() {
    let world = World::start(1024, LITTLE_ROOM).await;
    let noisy = Target::scoped("noisy", "Job/h0").path("call");
    let url = format!("{}/{noisy}", world.cluster.ingress(0));
    let mut waiting = JoinSet::new();
    let mut first_calls = JoinSet::new();
    for _ in 0..230 {
        let client = reqwest::Client::builder().http2_prior_knowledge().no_proxy();
        let client = client.tls_certs_only([]).build().unwrap();
        let first = client.post(&url).json(&json!({"ms": 100})).send();
        let second = client.post(&url).json(&work("noisy", "hold")).send();
        first_calls.spawn(first);
        tokio::time::sleep(Duration::from_millis(10)).await;
        waiting.spawn(second);
    }
    first_calls.join_all().await;
    let quiet = async |tenant| {
        let target = Target::scoped(format!("tenant{tenant}"), "Job/h0");
        world.call(&target, &json!({})).await
    };
    join_all((0..20).map(quiet)).await;
    assert!((140..=170).contains(&count(&world.starts().await, "noisy")));
}
