//! When the runs of a backup schedule begin and stop.

use abide_simulation::partitions::operators::backups::claims::{lose_claim, wait_for_claim};
use abide_simulation::partitions::scenario::run_settled;
use abide_simulation::partitions::settings::Settings;

#[test]
fn a_schedule_waits_for_the_end_of_a_pause_and_of_another_run() {
    assert_eq!(run_settled(Settings::sized(1, 3, 1), wait_for_claim), Ok(()));
}

#[test]
fn a_run_that_cannot_renew_its_claim_stops() {
    assert_eq!(run_settled(Settings::sized(1, 3, 1), lose_claim), Ok(()));
}
