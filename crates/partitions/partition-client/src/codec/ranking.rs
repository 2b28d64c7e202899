//! Encodes requests for candidates, and their answers.

use abide_rpc::proto::partition as wire;
use abide_types::InvocationId;

use super::scan::stored_statuses;
use super::{at_index, index_of};
use crate::protocol::Malformed;
use crate::ranking::{Candidate, Candidates, Ranking, RankingRequest};

impl RankingRequest {
    pub(super) fn into_wire(self) -> wire::RankingRequest {
        wire::RankingRequest {
            ranking: index_of(&Ranking::ALL, self.ranking),
            services: self.services,
            statuses: self.statuses.into_iter().map(|status| status as u32).collect(),
            limit: u32::try_from(self.limit).unwrap_or(u32::MAX),
            rank_max: self.rank_max,
        }
    }

    pub(super) fn from_wire(request: wire::RankingRequest) -> Result<Self, Malformed> {
        Ok(Self {
            ranking: at_index(&Ranking::ALL, request.ranking).ok_or(Malformed("ranking"))?,
            services: request.services,
            statuses: stored_statuses(request.statuses)?,
            limit: request.limit as usize,
            rank_max: request.rank_max,
        })
    }
}

impl Candidates {
    pub(super) fn into_wire(self) -> wire::Candidates {
        let candidate = |Candidate { rank, id }| wire::Candidate { rank, id: id.into() };
        let listed = self.listed.into_iter().map(candidate).collect();
        wire::Candidates { listed, bound: self.bound, rows_of_scan: self.rows_of_scan }
    }

    pub(super) fn from_wire(candidates: wire::Candidates) -> Result<Self, Malformed> {
        let candidate = |wire::Candidate { rank, id }| Some(Candidate { rank, id: InvocationId::from_bytes(&id)? });
        let listed = candidates.listed.into_iter().map(candidate).collect::<Option<_>>();
        Ok(Self {
            listed: listed.ok_or(Malformed("invocation id"))?,
            bound: candidates.bound,
            rows_of_scan: candidates.rows_of_scan,
        })
    }
}
