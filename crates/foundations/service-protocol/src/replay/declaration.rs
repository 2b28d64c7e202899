//! Tells from metadata whether a handler replays its journal. Start at [`can_replay`].
//!
//! Some handlers begin again at their first line in each attempt, and execute all steps again. Discovery has no field
//! for that, so their authors declare it.

use std::collections::BTreeMap;

/// The metadata of a service or handler. Each value but `true` declares that it does not replay.
const DECLARATION: &str = "abide.replay";
/// The metadata that the Python SDK gives each session object, and thus the agents that are built on one.
const SESSION: (&str, &str) = ("dev.restate.tooling.journal.hidden.name.prefix", "v22/");

/// Why the journal of such a handler is not sent to it.
pub const NO_REPLAY: &str = "the handler does not replay its journal, so it would run its steps again";
/// What to do when a handler has passed the barrier.
pub const DECLARE_IT: &str = "if the handler uses explicit recovery, give it the metadata `abide.replay` = `false`";

/// Whether a handler replays, by the metadata of its service and its own. The handler's declaration comes first.
pub fn can_replay(service: &BTreeMap<String, String>, handler: &BTreeMap<String, String>) -> bool {
    let is_session = service.get(SESSION.0).is_some_and(|prefixes| prefixes.split(',').any(|it| it == SESSION.1));
    let declared = handler.get(DECLARATION).or_else(|| service.get(DECLARATION));
    declared.map_or(!is_session, |value| value.eq_ignore_ascii_case("true"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sessions_and_declared_handlers_do_not_replay() {
        let map =
            |pair: Option<(&str, &str)>| BTreeMap::from_iter(pair.map(|(name, value)| (name.into(), value.into())));
        let declared = |value| Some((DECLARATION, value));
        for (service, handler, expected) in [
            (None, None, true),
            (Some((SESSION.0, "cache/")), None, true),
            (Some(SESSION), None, false),
            (declared("false"), None, false),
            (None, declared("no"), false),
            (declared("false"), declared("True"), true),
        ] {
            assert_eq!(can_replay(&map(service), &map(handler)), expected, "{service:?} {handler:?}");
        }
    }
}
