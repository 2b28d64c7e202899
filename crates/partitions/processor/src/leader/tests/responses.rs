//! The responses of a leader as a transcript shows them.

use abide_partition_client::api::Outcome;
use abide_partition_client::protocol::Response;
use abide_rpc::proto::partition::{SnapshotReply, snapshot_reply};

pub(super) fn describe(response: Response) -> String {
    match response {
        Response::Accepted(accepted) if accepted.new => "accepted".to_owned(),
        Response::Accepted(_) => "joined".to_owned(),
        Response::Finished(finished) => match finished.outcome {
            Outcome::Value(value) => format!("'{}'", String::from_utf8_lossy(&value)),
            Outcome::Failure(failure) => format!("failure {}", failure.code),
        },
        Response::SnapshotRepository(SnapshotReply { kind: Some(kind) }) => match kind {
            snapshot_reply::Kind::Held(_) => "held".to_owned(),
            snapshot_reply::Kind::Released(_) => "released".to_owned(),
            snapshot_reply::Kind::Begun(begun) => format!("a cut after record {}", begun.lsn),
            snapshot_reply::Kind::Refused(_) => "refused".to_owned(),
            other => format!("{other:?}"),
        },
        Response::Infos(infos) => {
            let info = infos.first().expect("an invocation");
            let failure = info.last_failure.as_ref().map(|(_, message, _)| message);
            format!("{:?} after {failure:?}", info.status)
        }
        other => format!("{other:?}"),
    }
}
