//! Encodes summaries of invocations.

use abide_rpc::proto::partition as wire;
use abide_state_machine::{Destination, proto as state};
use abide_types::{DeploymentId, InvocationId, InvocationTarget, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use super::{at_index, deployment_id, index_of, status_from_wire, status_to_wire};
use crate::protocol::Malformed;
use crate::ranking::{Candidates, RankingRequest};
use crate::summary::{Listed, PartitionSummary, StatusCount, SummaryFilter};
use crate::troubles::{Part, Signature, TroubleCounts, TroubleKind, TroubleSum};

const KINDS: [TroubleKind; 3] = [TroubleKind::Retrying, TroubleKind::Paused, TroubleKind::Failed];

impl SummaryFilter {
    pub(super) fn into_wire(self) -> wire::Summarize {
        wire::Summarize {
            service: self.service,
            status: self.status.map(status_to_wire),
            before: self.before.map(Listed::into_wire),
            limit: u32::try_from(self.limit).unwrap_or(u32::MAX),
            oldest_first: self.oldest_first,
            lists_invoked: self.lists_invoked,
            counts_resting: self.counts_resting,
            counts_troubles: self.counts_troubles,
            ranking: self.ranking.map(RankingRequest::into_wire),
        }
    }

    pub(super) fn from_wire(filter: wire::Summarize) -> Result<Self, Malformed> {
        let status = |status| status_from_wire(status).ok_or(Malformed("status"));
        Ok(Self {
            service: filter.service,
            status: filter.status.map(status).transpose()?,
            before: filter.before.map(Listed::from_wire).transpose()?,
            limit: filter.limit as usize,
            oldest_first: filter.oldest_first,
            lists_invoked: filter.lists_invoked,
            counts_resting: filter.counts_resting,
            counts_troubles: filter.counts_troubles,
            ranking: filter.ranking.map(RankingRequest::from_wire).transpose()?,
        })
    }
}

impl Listed {
    fn into_wire(self) -> wire::Listed {
        wire::Listed { created_at: self.created_at.0, id: self.id.into() }
    }

    fn from_wire(listed: wire::Listed) -> Result<Self, Malformed> {
        Ok(Self {
            created_at: Timestamp(listed.created_at),
            id: InvocationId::from_bytes(&listed.id).ok_or(Malformed("invocation id"))?,
        })
    }
}

impl PartitionSummary {
    pub(super) fn into_wire(self) -> wire::Summary {
        let count = |count: StatusCount| wire::StatusCount {
            service: count.service,
            status: status_to_wire(count.status),
            count: count.count,
        };
        wire::Summary {
            counts: self.counts.into_iter().map(count).collect(),
            latest: self.latest.into_iter().map(Listed::into_wire).collect(),
            forgotten: self.forgotten.map(Listed::into_wire),
            invoked: self.invoked.map(|ids| wire::InvokedIds { ids: ids.into_iter().map(Into::into).collect() }),
            resting: self.resting.map(resting_into_wire),
            troubles: self.troubles.map(TroubleCounts::into_wire),
            candidates: self.candidates.map(Candidates::into_wire),
            is_expiring: self.is_expiring,
            complete: self.complete,
        }
    }

    pub(super) fn from_wire(summary: wire::Summary) -> Result<Self, Malformed> {
        let count = |count: wire::StatusCount| {
            Ok(StatusCount {
                service: count.service,
                status: status_from_wire(count.status).ok_or(Malformed("status"))?,
                count: count.count,
            })
        };
        let latest = summary.latest.into_iter().map(Listed::from_wire);
        let invoked = |invoked: wire::InvokedIds| {
            let ids = invoked.ids.iter().map(|id| InvocationId::from_bytes(id));
            ids.collect::<Option<_>>().ok_or(Malformed("invocation id"))
        };
        Ok(Self {
            counts: summary.counts.into_iter().map(count).collect::<Result<_, _>>()?,
            latest: latest.collect::<Result<_, _>>()?,
            forgotten: summary.forgotten.map(Listed::from_wire).transpose()?,
            invoked: summary.invoked.map(invoked).transpose()?,
            resting: summary.resting.map(resting_from_wire).transpose()?,
            troubles: summary.troubles.map(TroubleCounts::from_wire).transpose()?,
            candidates: summary.candidates.map(Candidates::from_wire).transpose()?,
            is_expiring: summary.is_expiring,
            complete: summary.complete,
        })
    }
}

fn resting_into_wire(counts: Vec<(Destination, u64)>) -> wire::RestingCounts {
    let count = |(destination, count): (Destination, u64)| wire::RestingCount {
        handler: state::Target::from(&destination.handler).encode_to_vec().into(),
        pinned: deployment_bytes(destination.pinned),
        standby: deployment_bytes(destination.standby),
        count,
    };
    wire::RestingCounts { counts: counts.into_iter().map(count).collect() }
}

fn resting_from_wire(resting: wire::RestingCounts) -> Result<Vec<(Destination, u64)>, Malformed> {
    let count = |count: wire::RestingCount| {
        let handler = state::Target::decode(count.handler).map_err(|_| Malformed("target"))?;
        let destination = Destination {
            handler: InvocationTarget::from(&handler),
            pinned: deployment_id(&count.pinned).ok(),
            standby: deployment_id(&count.standby).ok(),
        };
        Ok((destination, count.count))
    };
    resting.counts.into_iter().map(count).collect()
}

/// Empty for `None`.
fn deployment_bytes(deployment: Option<DeploymentId>) -> Bytes {
    deployment.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.0.to_be_bytes()))
}

impl TroubleCounts {
    fn into_wire(self) -> wire::TroubleCounts {
        let count = |(part, trouble_sum): (Part, TroubleSum)| wire::TroubleCount {
            service: part.signature.service,
            handler: part.signature.handler,
            kind: index_of(&KINDS, part.kind),
            cause: part.signature.cause,
            documented_code: part.signature.documented_code,
            deployment: deployment_bytes(part.deployment),
            count: trouble_sum.count,
            since: trouble_sum.since.0,
            latest: trouble_sum.latest.0,
            message: trouble_sum.message,
            example: trouble_sum.example,
        };
        wire::TroubleCounts { counts: self.counts.into_iter().map(count).collect(), complete: self.complete }
    }

    fn from_wire(troubles: wire::TroubleCounts) -> Result<Self, Malformed> {
        let count = |count: wire::TroubleCount| {
            let kind = at_index(&KINDS, count.kind).ok_or(Malformed("trouble"))?;
            let part = Part {
                signature: Signature {
                    has_failed: kind == TroubleKind::Failed,
                    service: count.service,
                    handler: count.handler,
                    cause: count.cause,
                    documented_code: count.documented_code,
                },
                kind,
                deployment: deployment_id(&count.deployment).ok(),
            };
            let trouble_sum = TroubleSum {
                count: count.count,
                since: Timestamp(count.since),
                latest: Timestamp(count.latest),
                example: count.example.or_else(|| count.message.clone()),
                message: count.message,
            };
            Ok((part, trouble_sum))
        };
        Ok(Self {
            counts: troubles.counts.into_iter().map(count).collect::<Result<_, _>>()?,
            complete: troubles.complete,
        })
    }
}
