//! Handles the requests of instances, and of the nodes that follow them.

use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_rpc::proto::partition as wire;
use abide_rpc::proto::partition::instance_request::Kind as InstanceRequestKind;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{Epoch, Timestamp};
use prost::Message as _;

use super::instance_changes::InstanceChanges;
use super::leases::Leases;
use crate::event::Question;
use crate::leader::deadlines::Deadline;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;

/// What a leader knows about instances beyond their rows.
pub(crate) struct Registry {
    pub(crate) leases: Leases,
    pub(crate) changes: InstanceChanges,
}

impl Registry {
    pub(crate) fn new(epoch: Epoch) -> Self {
        Self { leases: Leases::default(), changes: InstanceChanges::new(epoch) }
    }

    /// Handles a request to register, renew or remove an instance, or to follow the changes of a service. Registrations
    /// and removals go through the log, but heartbeats are kept only in memory.
    pub(crate) fn on_request(
        &mut self,
        partition: &mut Partition<'_>,
        request: wire::InstanceRequest,
        responder: Responder,
    ) {
        let service = &request.service;
        let id = &request.id;
        let command = match request.kind {
            Some(InstanceRequestKind::Renew(_)) => {
                return responder.answer(match self.leases.renew(service, id, abide_clock::now()) {
                    Some(state::Instance::USUAL_LEASE) => Response::Done,
                    Some(lease) => Response::Leased(lease),
                    None => Response::NotFound,
                });
            }
            Some(InstanceRequestKind::Follow(known)) => {
                let now = abide_clock::now();
                partition.deadlines.touch(Deadline::InstanceFollowers);
                return self.changes.follow(request.service, &known, responder, now);
            }
            Some(InstanceRequestKind::Register(instance)) => {
                let instance = state::Instance::decode(instance);
                instance.ok().map(|instance| state::ChangeInstances {
                    service: service.clone(),
                    register: Some(instance),
                    remove: Vec::new(),
                })
            }
            Some(InstanceRequestKind::Remove(_)) => self.leases.removal(service, id),
            None => None,
        };
        match command {
            Some(command) => {
                partition.proposals.propose(Kind::ChangeInstances(Box::new(command)), Callback::Reply(responder))
            }
            None => responder.answer(Response::NotFound),
        }
    }

    /// Tells a scan when instances sent their last heartbeat. `wall` is the time of day.
    pub(crate) fn describe_heartbeats(&self, wall: Timestamp, question: Question<(String, String), Timestamp>) {
        let now = abide_clock::now();
        let known = question.about.iter().map(|(service, id)| {
            let silence = self.leases.silence(service, id, now)?;
            let silence = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
            Some(Timestamp(wall.0.saturating_sub(silence)))
        });
        // A scan that has been cancelled needs no answer.
        let _ = question.answer.send(Ok(known.collect()));
    }
}
