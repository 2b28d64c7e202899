//! What clients hear when a leader refuses their calls.

use abide_fake_partitions::OVERLOADED_KEYS;

use super::*;

#[tokio::test]
async fn a_refusal_has_the_reason_of_the_leader_and_affects_no_other_key() {
    let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
    let call = async |key: &str, headers: &str| {
        let request = format!("POST /counter/{key}/get HTTP/1.1\nhost: x\nconnection: close\n{headers}\n");
        running.exchange(&request).await
    };
    for headers in ["", "idempotency-key: 1\n"] {
        for number in 0..50 {
            let refused = call(&format!("{OVERLOADED_KEYS}{number}"), headers).await;
            let reason = "has not accepted the request, because too many calls wait for this key";
            for expected in ["HTTP/1.1 429", reason, "\nretry-after: 1\n"] {
                assert!(refused.contains(expected), "{refused}");
            }
            let served = call("quiet", headers).await;
            assert!(served.starts_with("HTTP/1.1 200"), "{served}");
        }
    }
}
