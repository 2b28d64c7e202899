//! A small case of the suite `scale`.

use abide_simulation::runner::Scenario;

use crate::seeds;

#[test]
fn a_cluster_grows_restarts_and_survives_the_loss_of_a_zone() {
    seeds::check(Scenario::Scale, 1);
}
