//! Opens further connections to the peers of a fabric, such as those for runners. Start at [`PeerDialer`].

use std::io;
use std::sync::Weak;

use crate::dialer::{Dialer, Dialing};
use crate::shared::Shared;

/// The dialer of a fabric, except that it fails at once for departed peers.
#[derive(Debug)]
pub(crate) struct PeerDialer(pub Weak<Shared>);

impl Dialer for PeerDialer {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            match self.0.upgrade() {
                Some(shared) if !has_departed(&shared, address) => shared.options.dialer.dial(address).await,
                _ => Err(io::ErrorKind::HostUnreachable.into()),
            }
        })
    }
}

/// Whether `address` belongs only to departed peers. A new node can get the address of a departed one.
fn has_departed(shared: &Shared, address: &str) -> bool {
    let links = shared.links.read();
    let mut owners = links.values().filter(|link| link.peer.address == address).peekable();
    owners.peek().is_some() && owners.all(|link| link.has_departed())
}
