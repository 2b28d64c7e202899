//! The wait of a node whose data directory has last run at another address. Start at [`AddressChange`].

use std::fmt;

use tokio::sync::watch;

/// Stores the new address in the data directory, or says why it cannot.
pub type StoreAddress = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A start at a new address. Only an operator knows whether the node has moved, or whether its directory is a copy.
pub struct AddressChange {
    /// Where the directory has last run.
    pub from: String,
    /// The address of this start.
    pub to: String,
    /// Whether the node still waits.
    pub is_pending: watch::Sender<bool>,
    /// Keeps later starts from waiting.
    pub store: StoreAddress,
}

impl AddressChange {
    /// Returns when the node may contact its cluster.
    pub async fn confirmed(&self) {
        let _ = self.is_pending.subscribe().wait_for(|is_pending| !*is_pending).await.map(drop);
    }
}

impl fmt::Display for AddressChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, .. } = self;
        write!(
            f,
            "this data directory last ran at {from}, so it may be a copy; if the node has moved, run \
             `abidectl --address {to} nodes confirm-move` on its machine, or start it with \
             ABIDE_ACCEPT_NEW_ADDRESS=true; if it is a copy, stop it, and see \"Make a staging cluster\" in \
             docs/operate/backup.md"
        )
    }
}
