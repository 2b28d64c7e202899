//! Properties of all parsers, on generated texts. The seed is fixed unless `PROPTEST_RNG_SEED` is set.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use abide_input::cron::{self, Expression};
use abide_input::origin::OriginPattern;
use abide_input::time::{self, Context, Direction};
use abide_input::{ByteCount, Rate, address, duration, text};
use jiff::Timestamp;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn seeded() -> ProptestConfig {
    let mut config = ProptestConfig::default();
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(24);
    }
    config.cases = config.cases.max(2000);
    config.failure_persistence = None;
    config
}

fn context() -> Context {
    Context {
        zone: time::zone("Europe/Berlin").unwrap(),
        now: Timestamp::from_second(1_800_000_000).unwrap(),
        direction: Direction::Future,
    }
}

/// Texts of which many are nearly valid for some parser.
fn any_text() -> impl Strategy<Value = String> {
    let word = "[0-9]{1,2}|[0-9]{1,40}|[ ,./:*@'\"+_-]|[smhdMGiPTZ]|day|per |ago|http://|2027-01-31|FRI|Sunday|\\PC";
    prop::collection::vec(word, 0..12).prop_map(|words| words.concat())
}

fn any_cron() -> impl Strategy<Value = String> {
    let item = "(\\*|[0-9]|[0-9]{2}|Monday|SUN|dec)(-([0-9]{1,2}|FRI|SUN|Feb))?(/[0-9]{1,2})?(, ?[0-9])?";
    prop::collection::vec(item, 5..8).prop_map(|fields| fields.join(" "))
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn what_a_parser_accepts_it_reads_again_from_its_own_text(text in any_text()) {
        if let Ok(parsed) = duration::parse(&text) {
            prop_assert_eq!(duration::parse(&duration::format(parsed)), Ok(parsed));
        }
        if let Ok(size) = text.parse::<ByteCount>() {
            prop_assert_eq!(size.to_string().parse(), Ok(size));
        }
        if let Ok(rate) = text.parse::<Rate>() {
            prop_assert_eq!(rate.to_string().parse(), Ok(rate));
        }
        if let Ok(at) = time::parse(&text, &context()) {
            prop_assert_eq!(time::parse(&at.to_string(), &context()), Ok(at));
        }
        if let Ok(url) = address::url(&text) {
            prop_assert_eq!(address::url(&url.to_string()), Ok(url));
        }
        if let Ok(node) = address::node_address(&text) {
            prop_assert_eq!(address::node_address(&node), Ok(node));
        }
        prop_assert!(text.contains(text::token(&text)));
    }

    #[test]
    fn a_duration_is_the_sum_of_its_parts_in_any_case(hours in 0_u64..9999, seconds in 0_u64..9999, h in "[hH](our|OURS|rs)?", s in "[sS](ec|econds)?", gap in " ?") {
        let text = format!("{seconds}{gap}{s} {hours}{gap}{h}");
        prop_assert_eq!(duration::parse(&text), Ok(Duration::from_secs(hours * 3600 + seconds)));
    }

    #[test]
    fn sizes_have_the_units_of_kubernetes(count in 0_u64..9999, power in 1_u32..=4, is_binary: bool, end in "[bB]?") {
        let (base, i) = if is_binary { (1024_u64, "i") } else { (1000, "") };
        let text = format!("{count}{}{i}{end}", ["K", "M", "G", "T"][power as usize - 1]);
        prop_assert_eq!(text.parse(), Ok(ByteCount(count * base.pow(power))));
    }

    #[test]
    fn a_rate_keeps_its_interval(tenths in 1_u32..99_999, seconds in 1_u64..99_999) {
        let rate: Rate = format!("{}.{}/{seconds}s", tenths / 10, tenths % 10).parse().unwrap();
        prop_assert_eq!(rate.interval(), Duration::from_secs(10 * seconds) / tenths);
        prop_assert_eq!(rate.to_string().parse(), Ok(rate));
    }

    #[test]
    fn a_local_time_is_read_right_or_rejected(second in 0_i64..4_000_000_000) {
        let at = Timestamp::from_second(second).unwrap();
        let local = context().zone.to_datetime(at);
        let parsed = time::parse(&local.to_string().replace('T', " "), &context()).ok();
        let is_clear = !context().zone.to_ambiguous_timestamp(local).is_ambiguous();
        prop_assert_eq!(parsed, is_clear.then_some(at));
    }

    #[test]
    fn a_rewritten_expression_needs_no_rewriting(text in prop_oneof![any_cron(), any_text()]) {
        if let Ok(Expression::Times { fields, .. }) = cron::parse(&text) && !fields.contains(['"', '\'']) {
            let same = Expression::Times { fields: fields.clone(), zone: None };
            prop_assert_eq!(cron::parse(&fields), Ok(same));
        }
    }

    #[test]
    fn case_and_scheme_do_not_change_an_address(host in "[a-z][a-z0-9.-]{0,20}", port in 1_u16..) {
        let loud = format!("HTTP://{}:{port}/", host.to_uppercase());
        prop_assert_eq!(address::node_address(&loud), Ok(format!("{host}:{port}")));
        prop_assert_eq!(address::url(&loud).unwrap(), address::url(&format!("{host}:{port}")).unwrap());
    }

    #[test]
    fn a_wildcard_matches_only_below_its_domain(start in "[a-z.]{0,6}", end in "[a-z.]{0,3}") {
        let pattern: OriginPattern = "*.example.com".parse().unwrap();
        let is_below = start.len() > 1 && start.ends_with('.') && end.is_empty();
        prop_assert_eq!(pattern.matches(&format!("https://{start}example.com{end}")), is_below);
    }
}
