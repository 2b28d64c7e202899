//! Tells from metadata whether a handler replays its journal. Start at [`can_replay`].
//!
//! Some handlers begin again at their first line in each attempt, and execute all steps again. Discovery has no field
//! for that, so their authors declare it.

use std::collections::BTreeMap;

/// The metadata of a service or handler. Each value but `true` declares that it does not replay.
const DECLARATION: &str = "abide.replay";
/// The metadata that the Python SDK gives each session object, and thus the agents that are built on one. Among its
/// prefixes is the version of the SDK's storage, such as `v22/`.
const SESSION: &str = "dev.restate.tooling.journal.hidden.name.prefix";

/// Why the journal of such a handler is not sent to it.
pub const NO_REPLAY: &str = "the handler does not replay its journal, so it would run its steps again";
/// What to do when a handler has passed the barrier.
pub const DECLARE_IT: &str = "if the handler uses explicit recovery, give it the metadata `abide.replay` = `false`";

/// Whether a handler replays, by the metadata of its service and its own. The handler's declaration comes first.
pub fn can_replay(service: &BTreeMap<String, String>, handler: &BTreeMap<String, String>) -> bool {
    let is_session = service.get(SESSION).is_some_and(|prefixes| prefixes.split(',').any(is_storage_version));
    let declared = handler.get(DECLARATION).or_else(|| service.get(DECLARATION));
    declared.map_or(!is_session, |value| value.eq_ignore_ascii_case("true"))
}

fn is_storage_version(prefix: &str) -> bool {
    let number = prefix.strip_prefix('v').and_then(|rest| rest.strip_suffix('/'));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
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
            (Some((SESSION, "cache/")), None, true),
            (Some((SESSION, "v22/")), None, false),
            (Some((SESSION, "cache/,v103/")), None, false),
            (Some((SESSION, "video/")), None, true),
            (declared("false"), None, false),
            (None, declared("no"), false),
            (declared("false"), declared("True"), true),
        ] {
            assert_eq!(can_replay(&map(service), &map(handler)), expected, "{service:?} {handler:?}");
        }
    }
}
