//! Limits the rate of requests, in total and for each client. Start at [`RateLimiter::admit`].
//!
//! Each rate has a [`TokenBucket`]. A client that has been silent for the duration of the burst needs no memory.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::Instant;
use abide_pacing::{RefillRate, TokenBucket};
use parking_lot::Mutex;

/// Clients with a limit of their own. If more send requests at the same time, the others share one.
const CLIENTS_MAX: usize = 50_000;

/// Requests per second. `None` means no limit.
#[derive(Debug, Clone, Copy)]
pub struct RateOptions {
    /// Of all clients together.
    pub total: Option<NonZeroU32>,
    /// Of each client.
    pub per_client: Option<NonZeroU32>,
    /// The requests of this duration can arrive at once.
    pub burst: Duration,
}

impl RateOptions {
    fn is_limited(&self) -> bool {
        self.total.is_some() || self.per_client.is_some()
    }
}

impl Default for RateOptions {
    fn default() -> Self {
        Self { total: None, per_client: None, burst: Duration::from_secs(1) }
    }
}

/// The rate limits of an ingress, which can change while it serves.
pub struct RateLimiter {
    /// Not under the lock, because each request reads it, and most ingresses have no limits.
    is_limited: AtomicBool,
    buckets: Mutex<Buckets>,
}

struct Buckets {
    total: Option<TokenBucket>,
    clients: Option<Clients>,
}

struct Clients {
    refill: RefillRate,
    known: HashMap<IpAddr, TokenBucket>,
    /// Of all clients without an entry, while the table is full.
    others: TokenBucket,
    /// When to look for silent clients again, and the time between two searches.
    next_cleanup: Instant,
    cleanup_interval: Duration,
}

impl RateLimiter {
    /// Creates full buckets.
    pub fn new(options: RateOptions) -> Self {
        Self {
            is_limited: AtomicBool::new(options.is_limited()),
            buckets: Mutex::new(Buckets::new(options, abide_clock::now())),
        }
    }

    /// Replaces the limits. Earlier requests no longer count.
    pub fn set(&self, options: RateOptions) {
        *self.buckets.lock() = Buckets::new(options, abide_clock::now());
        self.is_limited.store(options.is_limited(), Ordering::Relaxed);
    }

    /// Counts a request, or returns the time after which it will be admitted if no other request arrives.
    pub(crate) fn admit(&self, client: Option<IpAddr>) -> Result<(), Duration> {
        if !self.is_limited.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.buckets.lock().admit(client, abide_clock::now())
    }
}

impl Buckets {
    fn new(options: RateOptions, now: Instant) -> Self {
        let refill = |rate: NonZeroU32| RefillRate::new(Duration::from_secs(1) / rate.get(), options.burst);
        Self {
            total: options.total.map(|rate| TokenBucket::full(refill(rate), now)),
            clients: options.per_client.map(refill).map(|refill| Clients {
                refill,
                known: HashMap::new(),
                others: TokenBucket::full(refill, now),
                next_cleanup: now,
                cleanup_interval: options.burst,
            }),
        }
    }

    fn admit(&mut self, client: Option<IpAddr>, now: Instant) -> Result<(), Duration> {
        if let Some(total) = &self.total {
            total.check(now)?;
        }
        if let (Some(clients), Some(client)) = (&mut self.clients, client) {
            let bucket = clients.bucket(network(client), now);
            bucket.check(now)?;
            bucket.take(now);
        }
        // A request that the limit of its client rejects does not count for others.
        if let Some(total) = &mut self.total {
            total.take(now);
        }
        Ok(())
    }
}

impl Clients {
    fn bucket(&mut self, client: IpAddr, now: Instant) -> &mut TokenBucket {
        if self.known.len() >= CLIENTS_MAX && self.next_cleanup <= now {
            self.known.retain(|_, bucket| now < bucket.full_at());
            self.next_cleanup = now + self.cleanup_interval;
        }
        if self.known.len() >= CLIENTS_MAX && !self.known.contains_key(&client) {
            return &mut self.others;
        }
        let entry = self.known.entry(client);
        entry.or_insert_with(|| TokenBucket::full(self.refill, now))
    }
}

/// A client with IPv6 has at least a network of 64 bits, and could use another address for each request.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The buckets, and the time of their creation.
    fn buckets(total: u32, per_client: u32) -> (Buckets, Instant) {
        let options =
            RateOptions { total: NonZeroU32::new(total), per_client: NonZeroU32::new(per_client), burst: 500 * MS };
        let start = abide_clock::now();
        (Buckets::new(options, start), start)
    }

    fn known(buckets: &Buckets) -> Option<usize> {
        Some(buckets.clients.as_ref()?.known.len())
    }

    fn client(number: u32) -> Option<IpAddr> {
        Some(IpAddr::from(number.to_be_bytes()))
    }

    #[test]
    fn a_client_gets_its_rate_after_a_burst_and_is_told_when_to_retry() {
        let (mut state, start) = buckets(0, 10);
        for _ in 0..5 {
            assert_eq!(state.admit(client(1), start), Ok(()));
        }
        let refused = state.admit(client(1), start + 30 * MS);
        assert_eq!(refused, Err(70 * MS));
        assert_eq!(state.admit(client(2), start + 30 * MS), Ok(()));
        assert_eq!(state.admit(client(1), start + 99 * MS), Err(MS));
        assert_eq!(state.admit(client(1), start + 100 * MS), Ok(()));
        let admitted = (0..10_000).filter(|ms| {
            let now = 100 * MS + MS * *ms;
            state.admit(client(1), start + now).is_ok()
        });
        assert_eq!(admitted.count(), 99, "ten in each second");
    }

    #[test]
    fn one_client_does_not_use_the_total_rate_of_others() {
        let (mut state, start) = buckets(10, 2);
        for _ in 0..100 {
            let _ = state.admit(client(1), start);
        }
        let others = (2..100).filter(|number| state.admit(client(*number), start).is_ok());
        assert_eq!(others.count(), 4, "one of five requests was the client's");
    }

    #[test]
    fn further_clients_share_a_limit_while_the_table_is_full() {
        let (mut state, start) = buckets(0, 2);
        let most = u32::try_from(CLIENTS_MAX).unwrap_or_default();
        for number in 0..most {
            assert_eq!(state.admit(client(number), start + MS), Ok(()));
        }
        assert_eq!(state.admit(client(most), start + MS), Ok(()));
        assert!(state.admit(client(most + 1), start + MS).is_err());
        assert_eq!(known(&state), Some(CLIENTS_MAX));
        // The first ones are silent by now.
        let later = 600 * MS;
        assert_eq!(state.admit(client(most + 1), start + later), Ok(()));
        assert_eq!(known(&state), Some(1));
    }

    #[test]
    fn addresses_of_one_ipv6_network_are_one_client() {
        let [one, other, far] =
            ["2001:db8::1", "2001:db8::ffff:2", "2001:db8:0:1::1"].map(|text| text.parse().map(network));
        assert_eq!(one, other);
        assert_ne!(one, far);
        let mapped = "::ffff:10.0.0.1".parse().map(network);
        assert_eq!(mapped, "10.0.0.1".parse());
    }
}
