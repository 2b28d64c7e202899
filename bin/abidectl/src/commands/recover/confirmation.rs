//! The words that confirm a recovery.

use crate::confirm::{Answer, confirm};

/// With more partitions, the user types their number instead of their ids.
const MAX_NAMED: usize = 4;

/// Shows `plan`, and returns whether the user types `word`. `--yes` does not replace that.
pub(super) fn is_typed(plan: &[String], word: String) -> bool {
    confirm(plan, &Answer::Word(word), false).is_ok()
}

/// What the user types to recover these partitions.
pub(super) fn word(partitions: impl Iterator<Item = u32>) -> String {
    let names: Vec<String> = partitions.map(|partition| partition.to_string()).collect();
    if names.len() <= MAX_NAMED {
        format!("lose {}", names.join(" "))
    } else {
        format!("lose records of {} logs", names.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_types_what_to_lose() {
        assert_eq!(word(5..6), "lose 5");
        assert_eq!(word(0..5), "lose records of 5 logs");
    }
}
