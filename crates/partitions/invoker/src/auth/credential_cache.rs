//! Keeps credentials that expire, and renews them in time. Start at [`CredentialCache::get`].
//!
//! An issuer can fail or hang while its last credential is still valid. Renewals therefore run in the background, and
//! requests wait only if there is no valid credential. For example, an outage of Google that lasts a minute fails no call
//! of a busy deployment.

use std::collections::HashMap;
use std::fmt::Display;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use abide_clock::{Instant, now, time_of_day, timeout};
use parking_lot::Mutex;

/// Renewals begin this long before a credential expires.
const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// A credential with less time left counts as expired, because it could expire on its way.
const VALIDITY_MIN: Duration = Duration::from_secs(10);
/// The time between the starts of two renewals. Otherwise each request would ask an issuer that is failing.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The current credential for each key.
#[derive(Debug)]
pub(crate) struct CredentialCache<K, T> {
    entries: Mutex<HashMap<K, Arc<Entry<T>>>>,
}

/// A credential with its expiry.
#[derive(Debug, Clone)]
pub(crate) struct Credential<T> {
    value: T,
    expires_at: SystemTime,
    received_at: Instant,
    lifetime: Duration,
}

#[derive(Debug)]
struct Entry<T> {
    current: Mutex<Option<Credential<T>>>,
    /// When the last renewal began. It is locked during each request to the issuer, so that only one runs at a time.
    renewed_at: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl<K, T> Default for CredentialCache<K, T> {
    fn default() -> Self {
        Self { entries: Mutex::default() }
    }
}

impl<K: Clone + Eq + Hash, T: Clone + Send + 'static> CredentialCache<K, T> {
    /// A valid credential. `request` asks the issuer, and is called only if a new credential is due.
    pub(crate) async fn get<E, F>(&self, key: &K, request: impl FnOnce() -> F) -> Result<T, E>
    where
        E: Display,
        F: Future<Output = Result<Credential<T>, E>> + Send + 'static,
    {
        let entry = self.entry(key);
        if let Some(credential) = entry.valid() {
            if credential.time_left() <= RENEW_BEFORE {
                entry.renew_in_background(request());
            }
            return Ok(credential.value);
        }
        let _requesting = entry.renewed_at.lock().await;
        if let Some(credential) = entry.valid() {
            return Ok(credential.value);
        }
        let credential = request().await?;
        *entry.current.lock() = Some(credential.clone());
        Ok(credential.value)
    }

    fn entry(&self, key: &K) -> Arc<Entry<T>> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(key) {
            return Arc::clone(entry);
        }
        // Each release of a service can have a key of its own.
        entries.retain(|_, entry| Arc::strong_count(entry) > 1 || entry.valid().is_some());
        let entry = Arc::new(Entry { current: Mutex::default(), renewed_at: Arc::default() });
        entries.insert(key.clone(), Arc::clone(&entry));
        entry
    }
}

impl<T: Clone + Send + 'static> Entry<T> {
    fn valid(&self) -> Option<Credential<T>> {
        self.current.lock().clone().filter(|credential| credential.time_left() > VALIDITY_MIN)
    }

    /// Does nothing if a renewal is running or has just begun.
    fn renew_in_background<E: Display>(
        self: Arc<Self>,
        request: impl Future<Output = Result<Credential<T>, E>> + Send + 'static,
    ) {
        let Ok(mut renewed_at) = Arc::clone(&self.renewed_at).try_lock_owned() else {
            return;
        };
        if renewed_at.is_some_and(|at| now() < at + RENEWAL_INTERVAL) {
            return;
        }
        *renewed_at = Some(now());
        tokio::spawn(async move {
            let _requesting = renewed_at;
            match timeout(RENEWAL_TIMEOUT, request).await {
                Ok(Ok(credential)) => *self.current.lock() = Some(credential),
                Ok(Err(error)) => tracing::warn!(%error, "cannot renew a credential; using it until it expires"),
                Err(_) => tracing::warn!("the renewal of a credential has timed out; using it until it expires"),
            }
        });
    }
}

impl<T> Credential<T> {
    pub(crate) fn new(value: T, expires_at: SystemTime) -> Self {
        let lifetime = expires_at.duration_since(time_of_day()).unwrap_or_default();
        Self { value, expires_at, received_at: now(), lifetime }
    }

    /// Reads both clocks: the time of day can jump back, and the monotonic clock stops while a machine is suspended.
    fn time_left(&self) -> Duration {
        let by_time_of_day = self.expires_at.duration_since(time_of_day()).unwrap_or_default();
        let by_age = self.lifetime.saturating_sub(now() - self.received_at);
        by_time_of_day.min(by_age)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use abide_clock::simulated::{self, Simulated};
    use tokio::task::yield_now;

    use super::*;

    type Cache = CredentialCache<u32, &'static str>;
    type Answer = Result<&'static str, &'static str>;

    const MINUTE: Duration = Duration::from_secs(60);

    async fn advance(time: Duration) {
        let fire_timers = async {
            loop {
                simulated::advance();
                yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = abide_clock::sleep(time) => {}
            () = fire_timers => {}
        }
    }

    /// Gets a credential from an issuer with this answer, whose credentials last an hour. Lets a renewal finish.
    async fn get(cache: &Cache, key: u32, answer: Answer) -> Answer {
        let request = || async move { Ok(Credential::new(answer?, time_of_day() + 60 * MINUTE)) };
        let result = cache.get(&key, request).await;
        yield_now().await;
        result
    }

    /// A cache whose credential `old` has four minutes left.
    async fn due_for_renewal() -> Cache {
        let cache = Cache::default();
        assert_eq!(get(&cache, 0, Ok("old")).await, Ok("old"));
        assert_eq!(get(&cache, 0, Ok("not due")).await, Ok("old"));
        advance(56 * MINUTE).await;
        cache
    }

    #[tokio::test]
    async fn a_credential_is_used_until_it_expires_although_renewals_fail() {
        let _clock = Simulated::begin();
        let cache = due_for_renewal().await;
        for _ in 0..4 {
            assert_eq!(get(&cache, 0, Err("outage")).await, Ok("old"));
            advance(MINUTE).await;
        }
        assert_eq!(get(&cache, 0, Err("outage")).await, Err("outage"));
        assert_eq!(get(&cache, 0, Ok("new")).await, Ok("new"));
    }

    #[tokio::test]
    async fn a_failed_renewal_is_repeated_after_a_pause() {
        let _clock = Simulated::begin();
        let cache = due_for_renewal().await;
        assert_eq!(get(&cache, 0, Err("outage")).await, Ok("old"));
        assert_eq!(get(&cache, 0, Ok("too early")).await, Ok("old"));
        advance(RENEWAL_INTERVAL).await;
        assert_eq!(get(&cache, 0, Ok("new")).await, Ok("old"));
        assert_eq!(get(&cache, 0, Err("not due")).await, Ok("new"));
    }

    #[tokio::test]
    async fn no_request_waits_for_a_renewal_that_hangs() {
        let _clock = Simulated::begin();
        let cache = due_for_renewal().await;
        let first: Answer = cache.get(&0, pending).await;
        assert_eq!(first, Ok("old"));
        assert_eq!(get(&cache, 0, Ok("concurrent")).await, Ok("old"));
        advance(4 * MINUTE).await;
        assert_eq!(get(&cache, 0, Ok("new")).await, Ok("new"));
    }

    #[tokio::test]
    async fn expired_credentials_are_forgotten() {
        let _clock = Simulated::begin();
        let cache = Cache::default();
        for release in 0..100 {
            assert_eq!(get(&cache, release, Ok("token")).await, Ok("token"));
            advance(40 * MINUTE).await;
        }
        assert_eq!(cache.entries.lock().len(), 2);
    }
}
