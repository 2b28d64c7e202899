//! Decides whether this server may create a cluster. Start at [`Core::wait_for_turn`].
//!
//! An empty directory does not show whether a cluster is new or a disk was lost. A server therefore asks every
//! configured address before it creates a cluster. [`Silence`] says whether it may proceed without an answer.
//!
//! Several empty servers can get these answers at the same time. So a server first raises a flag, which it shows to
//! every caller, and then asks again. It proceeds only if no other server shows a flag. Of two servers with a flag, the
//! one with the lower name keeps it, and the other one lowers it and later joins the new cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use abide_rpc::proto::metadata as pb;

use super::announce::identify;
use super::core::Core;
use crate::errors::ProvisionError;
use crate::identify::IdentifyError;

/// Whether a configured address that does not answer prevents the creation of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Silence {
    /// No cluster is created, because the silent node may have the data of an existing one.
    Blocks,
    /// The cluster is created without the silent node. This applies when an operator restores a backup, usually because
    /// machines are lost. It also applies after `auto_provision_timeout`, if that is set.
    Expected,
}

/// The right to create a cluster. Dropping it lowers the flag.
pub(super) struct Turn<'a>(&'a AtomicBool);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

impl Core {
    /// Waits until no other server is about to create a cluster. The caller holds `joining_lock`, and keeps the result
    /// until the identity of this server contains the new fingerprint.
    pub(super) async fn wait_for_turn(&self, silence: Silence) -> Result<Turn<'_>, ProvisionError> {
        let turn = Turn(&self.is_founding);
        let own = (self.description.name.as_str(), self.identity().directory);
        loop {
            let had_flag = turn.0.load(Ordering::SeqCst);
            let replies = self.ask_all_addresses(silence).await?;
            // Ignore this server's own flag: a configured address can be another name for this server.
            let rivals = replies.iter().filter(|reply| ![0, own.1].contains(&reply.founder));
            let first_rival = rivals.map(|rival| (rival.name.as_str(), rival.founder)).min();
            match first_rival {
                None if had_flag => return Ok(turn),
                None => turn.0.store(true, Ordering::SeqCst),
                Some(rival) => {
                    turn.0.store(had_flag && own < rival, Ordering::SeqCst);
                    abide_clock::sleep(self.options.retry_pause_min).await;
                }
            }
        }
    }

    /// Fails if this server's own address is listed, and another process answers there. That happens if the configuration
    /// of a node was copied for a second one, and the listed address was meant to name the first.
    pub(super) async fn check_own_address(&self) -> Result<(), ProvisionError> {
        let address = self.place().address;
        if !self.options.lists(&address) {
            return Ok(());
        }
        match identify(self, &address, None).await {
            Ok(reply) if reply.start != self.start() => Err(ProvisionError::Invalid(format!(
                "invalid `advertised-address` '{address}': another node answers there; set the address of this node"
            ))),
            // Behind a translation of addresses, a node may be unable to reach itself.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Asks all other known addresses for their identity, and returns the replies. Fails if one of the servers belongs
    /// to a cluster, if one refuses this server, or if one does not answer and `silence` is [`Silence::Blocks`].
    async fn ask_all_addresses(&self, silence: Silence) -> Result<Vec<pb::IdentifyReply>, ProvisionError> {
        let asked = self.other_addresses().into_iter();
        let asked = asked.map(|address| async move { identify(self, &address, None).await });
        let mut replies = Vec::new();
        let mut errors = Vec::new();
        let mut refusal = None;
        for result in futures::future::join_all(asked).await {
            match result {
                Ok(pb::IdentifyReply { fingerprint, .. }) if fingerprint != 0 => {
                    return Err(ProvisionError::AlreadyProvisioned { fingerprint });
                }
                Ok(reply) => replies.push(reply),
                Err(IdentifyError::Refused(detail)) => refusal = Some(detail),
                Err(IdentifyError::Failed(detail)) => errors.push(detail),
            }
        }
        if let Some(detail) = refusal {
            return Err(ProvisionError::Refused(detail));
        }
        if silence == Silence::Blocks && !errors.is_empty() {
            return Err(ProvisionError::Waiting(errors.join("; ")));
        }
        Ok(replies)
    }
}
