//! Sends the requests of `abidectl` to the gRPC services of a node, which are the real ones. Start at [`Ctl::call`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::timeout;
use abide_metadata::{Channel, Connector};
use abide_rpc::proto::cluster::cluster_client::ClusterClient;
use abide_rpc::proto::cluster::{ClusterStatus, DescribeCluster};
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{MetadataSurvey, PlanOptions, RecoverMetadata, RecoveryPlan, SurveyMetadata};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::{Response, Status};

/// Time that a node has to answer. It is longer than a request to the metadata servers can take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for `abidectl recover`, whose requests pass through several nodes that each wait for silent ones.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// A request that was not sent yet. Its result is the reply of the node.
pub type Call<T> = BoxFuture<'static, Result<T, Status>>;

/// An operator's connection to one node.
#[derive(Clone)]
pub struct Ctl {
    connector: Arc<dyn Connector>,
    address: String,
    patience: Duration,
}

impl Ctl {
    pub(super) fn new(connector: Arc<dyn Connector>, address: String) -> Self {
        Self { connector, address, patience: ANSWER_TIMEOUT }
    }

    /// Waits for answers as long as `abidectl recover` does.
    #[must_use]
    pub fn for_recovery(self) -> Self {
        Self { patience: RECOVERY_TIMEOUT, ..self }
    }

    /// Connects to the node and sends one request.
    pub fn call<T, F>(&self, request: impl FnOnce(Channel) -> F + Send + 'static) -> Call<T>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let connecting = self.connector.connect(&self.address);
        let patience = self.patience;
        async move {
            let call = async move {
                let channel = connecting.await.map_err(Status::unavailable)?;
                request(channel).await.map(Response::into_inner)
            };
            let answer = timeout(patience, call).await;
            answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("the node does not answer")))
        }
        .boxed()
    }

    /// `abidectl status`.
    pub fn status(&self) -> Call<ClusterStatus> {
        self.call(|channel| async move {
            let request = DescribeCluster::default();
            ClusterClient::new(channel).describe(request).await
        })
    }

    /// `abidectl recover --dry-run`.
    pub fn plan_recovery(&self, options: PlanOptions) -> Call<RecoveryPlan> {
        self.call(move |channel| async move { RecoveryClient::new(channel).plan_recovery(options).await })
    }

    /// Asks what the metadata servers store.
    pub fn survey_metadata(&self) -> Call<MetadataSurvey> {
        self.call(|channel| async move {
            let request = SurveyMetadata::default();
            RecoveryClient::new(channel).metadata(request).await
        })
    }

    /// The first step of `abidectl recover`. Returns the new fingerprint, which the cluster gets when the chosen node restarts.
    pub fn recover_metadata(&self) -> Call<u64> {
        let ctl = self.clone();
        async move {
            let survey = ctl.survey_metadata().await?;
            let mut servers = survey.servers.iter();
            let best = servers.find(|server| server.node != 0 && server.node == survey.best);
            let best = best.ok_or_else(|| Status::aborted("no server has data of a cluster"))?;
            let order = RecoverMetadata { node: best.node, fingerprint: best.fingerprint, last: best.last };
            let recovered =
                ctl.call(move |channel| async move { RecoveryClient::new(channel).go_on_with_metadata(order).await });
            Ok(recovered.await?.fingerprint)
        }
        .boxed()
    }
}
