//! Free ports on this machine.
//!
//! Test processes run side by side. Each claims blocks of ports by listening on the first port of the block, so that no
//! two processes use the same one. Start at [`free_port`].

use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Mutex, PoisonError};

/// Below the range from which the kernel takes ports for outgoing connections. A port therefore stays free while its
/// node is down.
const FIRST: u16 = 11_000;
const BLOCKS: u16 = 200;
const BLOCK_SIZE: u16 = 100;

/// Claimed blocks, and the unused ports of the last one.
struct Claims {
    listeners: Vec<TcpListener>,
    next: u16,
    end: u16,
}

/// Returns a free port that no other caller gets, in this process or another.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// Returns the first of `count` consecutive free ports.
pub fn free_ports(count: u16) -> u16 {
    static CLAIMS: Mutex<Claims> = Mutex::new(Claims { listeners: Vec::new(), next: 0, end: 0 });
    assert!(count < BLOCK_SIZE, "a block has only {BLOCK_SIZE} ports");
    let mut claims = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if claims.end - claims.next < count {
            claims.add_block();
        }
        let first = claims.next;
        claims.next += count;
        if (first..first + count).all(|port| listen(port).is_some()) {
            return first;
        }
    }
}

impl Claims {
    fn add_block(&mut self) {
        loop {
            let first = FIRST + BLOCK_SIZE * rand::random_range(0..BLOCKS);
            if let Some(listener) = listen(first) {
                self.listeners.push(listener);
                self.next = first + 1;
                self.end = first + BLOCK_SIZE;
                return;
            }
        }
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}
