//! Upgrades that are held, undone and finalized.

use abide_simulation::runner::Scenario;

use crate::seeds;

#[test]
fn the_new_version_is_used_only_after_the_finalization() {
    seeds::check(Scenario::Upgrades, 6);
}
