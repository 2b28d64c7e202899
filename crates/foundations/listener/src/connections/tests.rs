use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;

/// Keeps seven connections, and accepts eleven.
fn limits() -> Limits {
    Limits {
        connections: ConnectionLimit::new(3),
        replace_busy: false,
        first_bytes_timeout: Duration::from_secs(2),
        idle_timeout: Duration::from_secs(4),
        stall_timeout: Duration::from_secs(3),
    }
}

fn address(last: u8) -> Option<IpAddr> {
    Some(IpAddr::from([10, 0, 0, last]))
}

/// The order that a connection has received.
fn order(activity: &Activity) -> Option<Order> {
    let has = |order| {
        let ordered = pin!(activity.ordered(order));
        ordered.poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
    };
    match (has(Order::Finish), has(Order::Abort)) {
        (_, true) => Some(Order::Abort),
        (true, false) => Some(Order::Finish),
        (false, false) => None,
    }
}

/// The number of checks until a connection has an order.
fn checks_until(connections: &Connections, activity: &Activity, expected: Order) -> usize {
    for count in 1..100 {
        connections.check();
        if order(activity) == Some(expected) {
            return count;
        }
    }
    panic!("{expected:?} was not ordered");
}

#[test]
fn silent_and_idle_connections_are_closed() {
    let connections = Connections::new(limits());
    let (_, silent) = connections.insert(address(1));
    assert_eq!(checks_until(&connections, &silent, Order::Finish), 2);

    let (_, idle) = connections.insert(address(1));
    idle.on_read(24);
    idle.on_request();
    for _ in 0..10 {
        connections.check();
    }
    assert_eq!(order(&idle), None, "a request is in progress");
    idle.on_response_end();
    assert_eq!(checks_until(&connections, &idle, Order::Finish), 4);
    // A client that prevents an orderly end.
    assert_eq!(checks_until(&connections, &idle, Order::Abort), 5);
}

#[test]
fn a_client_that_stops_reading_is_disconnected() {
    let connections = Connections::new(limits());
    let (_, slow) = connections.insert(address(1));
    slow.on_request();
    for _ in 0..10 {
        slow.on_write(false);
        slow.on_write(true);
        connections.check();
    }
    assert_eq!(order(&slow), None, "it reads slowly");
    assert_eq!(checks_until(&connections, &slow, Order::Abort), 3);

    // With HTTP/2, the socket accepts data although the stream does not.
    let (_, stream) = connections.insert(address(1));
    stream.on_request();
    stream.on_unsent();
    assert_eq!(checks_until(&connections, &stream, Order::Abort), 3);
}

/// Opens connections of one address, each with a request in progress.
fn busy(connections: &Connections, last: u8, count: usize) -> Vec<Arc<Activity>> {
    let open = |_| {
        let (_, activity) = connections.insert(address(last));
        activity.on_request();
        activity
    };
    (0..count).map(open).collect()
}

#[test]
fn a_new_connection_replaces_an_idle_one_of_the_largest_client() {
    let connections = Connections::new(limits());
    let other = busy(&connections, 1, 1);
    let largest = busy(&connections, 2, 6);
    other[0].on_response_end();
    largest[1].on_response_end();
    assert!(connections.make_room(Instant::now()));
    assert_eq!(order(&largest[1]), None);
    connections.insert(address(3));
    assert!(connections.make_room(Instant::now()));
    assert_eq!(order(&largest[1]), Some(Order::Finish));
    assert_eq!([order(&other[0]), order(&largest[0])], [None; 2]);
}

#[test]
fn busy_connections_are_replaced_only_if_allowed() {
    for replace_busy in [false, true] {
        let connections = Connections::new(Limits { replace_busy, ..limits() });
        let other = busy(&connections, 1, 1);
        let largest = busy(&connections, 2, 7);
        assert!(connections.make_room(Instant::now()));
        let orders = [&other[0], &largest[0], &largest[1]].map(|activity| order(activity));
        assert_eq!(orders, [None, replace_busy.then_some(Order::Abort), None]);
    }
}

#[test]
fn clients_wait_while_all_descriptors_are_in_use() {
    let connections = Connections::new(limits());
    let mut silent = Vec::new();
    let mut now = Instant::now();
    while connections.make_room(now) {
        silent.push(connections.insert(address(1)));
    }
    assert_eq!(silent.len(), 11);
    let (number, oldest) = &silent[0];
    // It has time for its first request, and then to close in order.
    for (pause, expected) in [
        (REPLACE_INTERVAL, None),
        (60 * FIRST_REQUEST_GRACE, Some(Order::Finish)),
        (REPLACE_INTERVAL, Some(Order::Abort)),
    ] {
        now += pause;
        assert!(!connections.make_room(now));
        assert_eq!(order(oldest), expected);
    }
    connections.remove(*number);
    assert!(connections.make_room(Instant::now()));
}

#[test]
fn connections_of_nodes_are_neither_counted_nor_closed() {
    let connections = Connections::new(limits());
    let (number, peer) = connections.insert(address(1));
    connections.exempt(&peer);
    assert_eq!(connections.limit().open(), 0);
    for _ in 0..10 {
        connections.check();
    }
    assert_eq!(order(&peer), None);
    connections.remove(number);
    assert_eq!(connections.limit().open(), 0);
}
