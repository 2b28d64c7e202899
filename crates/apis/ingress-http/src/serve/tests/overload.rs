//! What clients hear while congested leaders refuse their requests.

use abide_partition_client::fake::OVERLOADED_KEYS;

use super::*;

async fn call(running: &Running, key: &str, headers: &str) -> String {
    let request =
        format!("POST /counter/{key}/get HTTP/1.1\nhost: x\nconnection: close\n{headers}\n");
    running.exchange(&request).await
}

/// Has many keys refused, until the ingress refuses one that its leader would accept. Returns that response.
async fn repeated_refusal(running: &Running, headers: &str) -> String {
    for number in 0..10_000 {
        call(running, &format!("{OVERLOADED_KEYS}{number}"), headers).await;
        let response = call(running, "quiet", headers).await;
        if !response.starts_with("HTTP/1.1 200") {
            assert!(32 <= number, "{number} keys are few: {response}");
            return response;
        }
    }
    panic!("no refusal was repeated");
}

#[tokio::test]
async fn the_ingress_repeats_refusals_until_they_end_and_claims_only_what_it_knows() {
    for (headers, status, claim) in [
        ("", "HTTP/1.1 429", "has not accepted the request"),
        ("idempotency-key: 1\n", "HTTP/1.1 503", "with the same key"),
    ] {
        let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
        let refused = repeated_refusal(&running, headers).await;
        for expected in [status, claim, "\nretry-after: 1\n"] {
            assert!(refused.contains(expected), "{refused}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let retried = call(&running, "quiet", headers).await;
        assert!(retried.starts_with("HTTP/1.1 200"), "{retried}");
    }
}
