//! Decides from the statistics of a Kafka client whether it can read.
//!
//! The client reconnects without end and reports neither a lasting failure nor a recovery. A lack
//! of records proves nothing, because the topic may be idle. Start at [`Health::judge`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_schema::KafkaProperties;
use rdkafka::Statistics;
use tokio::time::Instant;

use crate::position::Extent;

/// Good samples in a row that prove a recovery. One could fall between joining and a failing fetch.
const GOOD_SAMPLES: u32 = 2;
/// A rebalance waits for crashed members, by default for 10 seconds. A longer one is stuck.
const MAX_REBALANCE: Duration = Duration::from_secs(30);
/// A client without a coordinator for so long is replaced. Only a new one resolves the bootstrap servers again.
const MAX_CUT_OFF: Duration = Duration::from_secs(20);
/// Why a client without a coordinator cannot read.
pub(crate) const NO_COORDINATOR: &str = "cannot reach the broker that coordinates the consumer group";
/// How long a broker may be silent beyond the time for which it holds an empty fetch.
const MAX_SILENCE: Duration = Duration::from_secs(1);
/// The client's default for `fetch.wait.max.ms`.
const DEFAULT_FETCH_WAIT: Duration = Duration::from_millis(500);

/// The part of the client's statistics that a session uses.
#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// The offsets of the partitions from which the client has fetched.
    pub(crate) extents: BTreeMap<i32, Extent>,
    /// The number of all partitions of the topic; 0 if the client does not know them.
    pub(crate) partitions: u32,
    has_coordinator: bool,
    membership: Membership,
    /// For each partition whose broker is connected: how long a request has had no response.
    silence: BTreeMap<i32, Duration>,
}

/// How far the client has joined its group.
#[derive(Debug, Default, Clone, Copy)]
enum Membership {
    /// It has never had an assignment. In the protocol `consumer`, a member stays so until it gets a partition.
    #[default]
    Unassigned,
    Rebalancing,
    Steady,
}

impl Sample {
    pub(crate) fn new(statistics: &Statistics, topic: &str) -> Self {
        let group = statistics.cgrp.as_ref();
        let mut sample = Self {
            has_coordinator: group.is_some_and(|group| group.state == "up"),
            membership: match group.map(|group| group.join_state.as_str()) {
                None | Some("init") => Membership::Unassigned,
                Some("steady") => Membership::Steady,
                Some(_) => Membership::Rebalancing,
            },
            ..Self::default()
        };
        let topic = statistics.topics.get(topic);
        for (number, partition) in topic.iter().flat_map(|topic| &topic.partitions) {
            // The client has a further partition, -1, for its own use.
            sample.partitions += u32::from(*number >= 0);
            if partition.lo_offset >= 0 && partition.ls_offset >= 0 {
                let is_drained = partition.fetchq_cnt == 0;
                sample
                    .extents
                    .insert(*number, Extent { first: partition.lo_offset, end: partition.ls_offset, is_drained });
            }
            let broker = statistics
                .brokers
                .values()
                .find(|broker| broker.source != "logical" && broker.nodeid >= 0 && broker.nodeid == partition.broker);
            if let Some(broker) = broker.filter(|broker| broker.state == "UP") {
                let micros = if broker.waitresp_cnt > 0 { broker.rxidle } else { 0 };
                let silence = Duration::from_micros(micros.try_into().unwrap_or(0));
                sample.silence.insert(*number, silence);
            }
        }
        sample
    }
}

/// What a sample says about the client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It reads, or would if there were records.
    Working,
    /// It cannot read, for this reason.
    Failing(String),
    /// It is too early to tell.
    Unknown,
}

/// The history of one client's samples.
pub(crate) struct Health {
    max_silence: Duration,
    has_consumer_protocol: bool,
    good_samples: u32,
    rebalancing_since: Option<Instant>,
    cut_off_since: Option<Instant>,
}

/// Whether the group has the protocol of Kafka 4, in which the broker assigns the partitions. The client ignores case.
pub(crate) fn has_consumer_protocol(properties: &KafkaProperties) -> bool {
    properties.get("group.protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("consumer"))
}

impl Health {
    pub(crate) fn new(properties: &KafkaProperties) -> Self {
        let wait = properties.get("fetch.wait.max.ms");
        let wait = wait.and_then(|millis| millis.parse().ok());
        Self {
            max_silence: wait.map_or(DEFAULT_FETCH_WAIT, Duration::from_millis) + MAX_SILENCE,
            has_consumer_protocol: has_consumer_protocol(properties),
            good_samples: 0,
            rebalancing_since: None,
            cut_off_since: None,
        }
    }

    /// Discards the good samples, which say nothing about the next assignment.
    pub(crate) fn on_rebalance(&mut self) {
        self.good_samples = 0;
    }

    /// Whether the client has lacked its coordinator for so long that a new client must try.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.cut_off_since.is_some_and(|since| since.elapsed() >= MAX_CUT_OFF)
    }

    /// Judges a sample. `fetching` are the assigned partitions that are not paused.
    pub(crate) fn judge(&mut self, sample: &Sample, fetching: impl IntoIterator<Item = i32>, now: Instant) -> Verdict {
        let good_samples = std::mem::take(&mut self.good_samples);
        let rebalancing_since = self.rebalancing_since.take();
        if !sample.has_coordinator {
            self.cut_off_since.get_or_insert(now);
            return Verdict::Failing(NO_COORDINATOR.to_owned());
        }
        self.cut_off_since = None;
        for partition in fetching {
            let silence = sample.silence.get(&partition);
            if silence.is_none_or(|silence| *silence > self.max_silence) {
                return Verdict::Failing(format!("cannot reach the broker of partition {partition}"));
            }
        }
        let is_member = match sample.membership {
            // If the coordinator refuses the member, the client reports an error, which ends the session.
            Membership::Unassigned => self.has_consumer_protocol,
            Membership::Rebalancing => false,
            Membership::Steady => true,
        };
        if !is_member {
            let since = *self.rebalancing_since.insert(rebalancing_since.unwrap_or(now));
            if now - since >= MAX_REBALANCE {
                return Verdict::Failing("cannot join the consumer group".to_owned());
            }
            return Verdict::Unknown;
        }
        self.good_samples = good_samples.saturating_add(1);
        if self.good_samples >= GOOD_SAMPLES { Verdict::Working } else { Verdict::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(silence: &[(i32, u64)]) -> Sample {
        let silence = silence.iter();
        Sample {
            has_coordinator: true,
            membership: Membership::Steady,
            silence: silence.map(|(broker, seconds)| (*broker, Duration::from_secs(*seconds))).collect(),
            ..Sample::default()
        }
    }

    fn is_failing(verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Failing(_))
    }

    #[test]
    fn a_client_works_after_two_good_samples_of_one_assignment() {
        let mut health = Health::new(&KafkaProperties::new());
        let now = Instant::now();
        assert!(is_failing(&health.judge(&Sample::default(), [], now)));
        assert_eq!(health.judge(&member(&[]), [], now), Verdict::Unknown);
        health.on_rebalance();
        let idle = member(&[(0, 0)]);
        assert_eq!(health.judge(&idle, [0], now), Verdict::Unknown);
        assert_eq!(health.judge(&idle, [0], now), Verdict::Working);
    }

    #[test]
    fn every_fetched_partition_needs_a_broker_that_responds() {
        let mut health = Health::new(&KafkaProperties::new());
        let now = Instant::now();
        let sample = member(&[(0, 0), (1, 5)]);
        assert!(is_failing(&health.judge(&sample, [0, 1], now)));
        assert!(is_failing(&health.judge(&sample, [0, 2], now)));
        assert!(!is_failing(&health.judge(&sample, [0], now)));
        let long_wait = [("fetch.wait.max.ms".to_owned(), "10000".to_owned())];
        let mut health = Health::new(&long_wait.into());
        assert!(!is_failing(&health.judge(&sample, [0, 1], now)));
    }

    #[test]
    fn a_member_that_never_got_a_partition_works_only_in_the_protocol_consumer() {
        let now = Instant::now();
        let idle = Sample { membership: Membership::Unassigned, ..member(&[]) };
        for (protocol, works) in [("classic", false), ("consumer", true), ("CONSUMER", true)] {
            let mut health = Health::new(&[("group.protocol".to_owned(), protocol.to_owned())].into());
            health.judge(&idle, [], now);
            assert_eq!(health.judge(&idle, [], now + MAX_REBALANCE) == Verdict::Working, works, "{protocol}");
        }
    }

    #[test]
    fn only_a_long_rebalance_is_a_failure() {
        let mut health = Health::new(&KafkaProperties::new());
        let now = Instant::now();
        let joining = Sample { membership: Membership::Rebalancing, ..member(&[]) };
        assert_eq!(health.judge(&joining, [], now), Verdict::Unknown);
        assert!(is_failing(&health.judge(&joining, [], now + MAX_REBALANCE)));
    }
}
