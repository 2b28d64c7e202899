//! Services that dial in.

use std::num::NonZeroU32;

use abide_simulation::partitions::runners::{Loss, run, run_planned};

const LOSSES: [Loss; 4] = [Loss::Kill, Loss::Restart, Loss::Freeze, Loss::Isolation];

#[test]
fn runners_with_slots_lose_no_call_and_keep_their_limit_when_holders_fail() {
    for seed in 0..4 {
        run(seed, NonZeroU32::new(1 + seed as u32 % 2), &LOSSES)
            .unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
    }
}

#[test]
fn runners_without_slots_lose_no_call_when_holders_fail() {
    for seed in 4..6 {
        run(seed, None, &LOSSES).unwrap_or_else(|failure| panic!("seed {seed}: {failure:?}"));
    }
}

#[test]
fn restarts_and_drains_repeat_no_step() {
    for seed in 0..2 {
        run_planned(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
    }
}

#[test]
fn many_restarts_and_drains_repeat_no_step() {
    for seed in 2..24 {
        run_planned(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"));
    }
}
