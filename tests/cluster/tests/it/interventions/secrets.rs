//! A client that knows the id of an invocation cannot answer its awakeables.

use abide_types::{AwakeableId, RunTag};
use serde_json::json;

use super::Node;

const FIRST_AWAKEABLE: u32 = 17;
const CANCELLATION: u32 = 1;

#[tokio::test(flavor = "multi_thread")]
async fn a_computed_id_does_not_answer_an_awakeable_and_the_real_one_does() {
    let node = Node::start().await;
    for kind in ["call", "workflow", "request"] {
        let id = match kind {
            "call" => node.send("Order/ask", kind).await,
            "workflow" => node.send("Loan/ada/run", kind).await,
            _ => node.send_once("Order/ask/send", kind).await,
        };
        let real = node.notes(kind).await.remove(0);
        let why = node.waits_for(&id, "signal").await;
        assert_eq!(why["links"][0]["awakeables"], json!([real]));
        assert!(real.parse::<AwakeableId>().unwrap().run.is_secret(), "{real}");

        let invocation = id.parse().unwrap();
        for (run, signal) in [
            (RunTag::NONE, FIRST_AWAKEABLE),
            (RunTag::Number(1), FIRST_AWAKEABLE),
            (RunTag::Secret([0; RunTag::SECRET_LENGTH]), FIRST_AWAKEABLE),
            (RunTag::NONE, CANCELLATION),
        ] {
            let computed = AwakeableId { invocation, run, signal }.to_string();
            for action in ["resolve", "reject"] {
                let path = format!("restate/awakeables/{computed}/{action}");
                node.cluster.call(0, &path, &json!("computed")).await.expect_success();
            }
            node.result(&node.send("Order/approve", json!([computed, "computed"])).await).await;
            let refused = node.abide.run(&["invocations", "complete", &computed, "1"]);
            assert!(refused.stderr.contains("awakeable_id"), "{}", refused.stderr);
            assert!(!refused.stderr.contains(&real), "{}", refused.stderr);
        }

        match kind {
            "call" => {
                let path = format!("restate/awakeables/{real}/resolve");
                node.cluster.call(0, &path, &json!(7)).await.expect_success();
            }
            "workflow" => {
                node.send("Order/approve", json!([real, 7])).await;
            }
            _ => {
                node.abide.prints(&format!("invocations complete {real} 7"));
            }
        }
        assert_eq!(node.result(&id).await["answer"], 7, "{kind}");
    }
}
