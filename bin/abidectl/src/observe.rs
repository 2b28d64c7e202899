//! Requests to the observe service of a node: SQL, logs, log filters and compaction.

use abide_rpc::proto::cluster::{ClusterStatus, DescribeCluster};
use abide_rpc::proto::observe::observe_client::ObserveClient;
use abide_rpc::proto::observe::{
    CompactReply, CompactRequest, LogFilterReply, LogFilterRequest, LogPage, ReadLog, SqlQuery,
};

use crate::client::Node;
use crate::failure::Failure;

/// Maximum size of a query result. The admin API streams larger ones.
const ROWS_BYTES_MAX: usize = 256 << 20;

/// Maximum size of a page of records. Nodes send much smaller pages.
const PAGE_BYTES_MAX: usize = 64 << 20;

impl Node {
    /// The status of the cluster with the current load of each node.
    pub(crate) async fn describe_with_load(&self) -> Result<ClusterStatus, Failure> {
        let answer = self.cluster().describe(DescribeCluster { with_load: true }).await;
        self.reply(answer)
    }

    /// Runs a query. The result is `{"rows":[...]}`.
    pub(crate) async fn query(&self, query: String) -> Result<Vec<u8>, Failure> {
        let mut client = ObserveClient::new(self.channel());
        let mut pieces = self.reply(client.query(SqlQuery { query }).await)?;
        let mut bytes = Vec::new();
        while let Some(piece) = pieces.message().await.map_err(|status| self.failure(&status))? {
            bytes.extend_from_slice(&piece.json);
            if bytes.len() > ROWS_BYTES_MAX {
                let detail =
                    format!("the result is larger than {} MiB; add a `limit` to the query", ROWS_BYTES_MAX >> 20);
                return Err(self.refused(detail));
            }
        }
        Ok(bytes)
    }

    /// A page of records, or the status as the node sent it.
    pub(crate) async fn log_page(&self, request: ReadLog) -> Result<LogPage, tonic::Status> {
        let mut client = ObserveClient::new(self.channel()).max_decoding_message_size(PAGE_BYTES_MAX);
        client.log(request).await.map(tonic::Response::into_inner)
    }

    pub(crate) async fn compact(&self, request: CompactRequest) -> Result<CompactReply, Failure> {
        self.reply(ObserveClient::new(self.channel()).compact(request).await)
    }

    pub(crate) async fn log_filter(&self, request: LogFilterRequest) -> Result<LogFilterReply, Failure> {
        self.reply(ObserveClient::new(self.channel()).log_filter(request).await)
    }
}
