//! Accepts the connections of a port until a shutdown. Start at [`serve`].

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::activity::Order;
use crate::connection::Connection;
use crate::connections::{CHECK_INTERVAL, Connections, REPLACE_INTERVAL};
use crate::limits::{Closing, Limits};
use crate::socket::{Accepted, Listen, try_accept};

/// Pause after accepting a connection failed, most likely because there are no file descriptors
/// left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// At shutdown, responses announce for this time that their connection will be closed. Closing idle
/// connections without notice could fail a request that is in flight.
const CLOSE_NOTICE: Duration = Duration::from_millis(500);
/// At the end of the notice, new connections are refused for this time, while connections that are
/// being established are accepted. Longer than a round trip in a local network.
const REFUSE_PERIOD: Duration = Duration::from_millis(20);

/// Accepts connections until `shutdown`, runs `on_connection` for each of them, and closes them.
/// Returns when all have ended.
pub async fn serve<L, F>(
    listener: L,
    limits: Limits,
    closing: Closing,
    shutdown: CancellationToken,
    on_connection: impl Fn(Connection<L::Stream>) -> F + Sync,
) where
    L: Listen,
    F: Future<Output = ()> + Send + 'static,
{
    let connections = Arc::new(Connections::new(limits));
    let tasks = TaskTracker::new();
    let on_accept = |(stream, client): Accepted<L>| {
        let connection = Connection::admit(&connections, stream, client);
        tasks.spawn(on_connection(connection));
    };
    match closing {
        Closing::Abrupt => {
            accept_until(&listener, &connections, shutdown.cancelled(), &on_accept).await;
            drop(listener);
            connections.order_all(Order::Abort);
            tasks.close();
            tasks.wait().await;
        }
        Closing::Graceful { drain } => {
            let notified = accept_until_closed(listener, &connections, &shutdown, &on_accept).await;
            tasks.close();
            let drained = async {
                connections.order_until(notified, Order::Finish);
                // Later connections get a notice, too.
                let _ = timeout(CLOSE_NOTICE, tasks.wait()).await;
                connections.order_all(Order::Finish);
                tasks.wait().await;
            };
            if timeout(drain, drained).await.is_err() {
                let open = tasks.len();
                tracing::info!(connections = open, "aborting connections after the drain timeout");
                connections.order_all(Order::Abort);
                tasks.wait().await;
            }
        }
    }
}

/// Accepts connections until `shutdown` and then for the time of the notice. Closes the listener
/// without resetting connections. Returns the number of the first connection without a full notice.
async fn accept_until_closed<L: Listen>(
    listener: L,
    connections: &Connections,
    shutdown: &CancellationToken,
    on_accept: &impl Fn(Accepted<L>),
) -> u64 {
    accept_until(&listener, connections, shutdown.cancelled(), on_accept).await;
    let notified = connections.begin_closing();
    let notice_given = sleep(CLOSE_NOTICE - REFUSE_PERIOD);
    accept_until(&listener, connections, notice_given, on_accept).await;
    if let Err(error) = listener.refuse_new_connections() {
        tracing::debug!(%error, "cannot refuse new connections; some may be reset while the listener closes");
    }
    accept_until(&listener, connections, sleep(REFUSE_PERIOD), on_accept).await;
    // Dropping the listener would reset connections that are established but not accepted.
    while let Some(accepted) = try_accept(&listener).await {
        on_accept(accepted);
    }
    notified
}

/// Accepts connections until `end`.
async fn accept_until<L: Listen>(
    listener: &L,
    connections: &Connections,
    end: impl Future<Output = ()>,
    on_accept: &impl Fn(Accepted<L>),
) {
    let mut end = pin!(end);
    let mut checks = interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_failing = false;
    loop {
        let has_room = connections.make_room(Instant::now());
        let accepted = tokio::select! {
            () = end.as_mut() => return,
            _ = checks.tick() => {
                connections.check();
                continue;
            }
            () = sleep(REPLACE_INTERVAL), if !has_room => continue,
            accepted = listener.accept(), if has_room => accepted,
        };
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok(accepted) => on_accept(accepted),
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%error, "cannot accept a connection");
                }
                connections.free_one();
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
