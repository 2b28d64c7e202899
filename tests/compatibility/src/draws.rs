//! Invocations that have used `ctx.rand`, and must get the same numbers after an upgrade. Start at [`Draws::add`].

use abide_test_cluster::Cluster;
use serde_json::json;

use crate::script::{Request, attach, has_status, text};
use crate::services::{Era, Services};

/// Suspended invocations.
#[derive(Default)]
pub struct Draws {
    /// The requests that finish them.
    pub(crate) requests: Vec<Request>,
}

impl Draws {
    /// Serves and registers their handlers.
    pub async fn register(cluster: &Cluster) {
        let address = Services::start(Era::After).await.address;
        cluster.register(&format!("http://{address}")).await;
        for service in ["Dice", "Lottery"] {
            let change = Request::new(format!("admin PATCH /services/{service}"));
            change.body(json!({ "inactivity_timeout": "100ms" })).check(cluster).await;
        }
    }

    /// Starts an invocation with each kind of id.
    pub async fn add(&mut self, cluster: &Cluster) {
        let key = format!("draw{}", self.requests.len());
        let dice = Request::new("ingress POST /Dice/run/send");
        let lottery = Request::new(format!("ingress POST /Lottery/{key}/run/send"));
        for send in [dice.clone(), dice.header("idempotency-key", &key), lottery] {
            let id = text(&send.check(cluster).await["invocationId"]);
            has_status(&id, "suspended").check(cluster).await;
            let signal = Request::new("ingress POST /Work/signal").body(&id);
            self.requests.extend([signal, attach(&id).returns(true)]);
        }
    }

    /// Resumes the invocations. Panics if one of them gets other numbers.
    pub async fn finish(self, cluster: &Cluster) {
        for request in self.requests {
            request.check(cluster).await;
        }
    }
}
