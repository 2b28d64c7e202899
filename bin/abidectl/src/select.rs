//! Parses partitions in arguments: `0`, `1-4`, and lists of these.

use std::ops::RangeInclusive;
use std::str::FromStr;

/// One partition or a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Partitions(RangeInclusive<u16>);

impl FromStr for Partitions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| {
            let number = text.trim().parse::<u16>();
            number.map_err(|_| "use a number or a range, such as 0 or 1-4".to_owned())
        };
        let range = match text.split_once('-') {
            Some((first, last)) => number(first)?..=number(last)?,
            None => {
                let only = number(text)?;
                only..=only
            }
        };
        if range.is_empty() {
            return Err("the end of the range is before its start".to_owned());
        }
        Ok(Self(range))
    }
}

/// The numbers, sorted and without duplicates. An empty list stands for all partitions.
pub(crate) fn numbers(selected: &[Partitions]) -> Vec<u32> {
    let mut numbers: Vec<u32> = selected.iter().flat_map(|Partitions(range)| range.clone().map(u32::from)).collect();
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}

/// Whether a partition is selected.
pub(crate) fn selects(selected: &[u32], partition: u32) -> bool {
    selected.is_empty() || selected.contains(&partition)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_numbers_and_ranges() {
        let parsed: Vec<Partitions> = ["7", "1-3", "2"].iter().map(|text| text.parse().unwrap()).collect();
        assert_eq!(numbers(&parsed), [1, 2, 3, 7]);
        for wrong in ["", "a", "4-2", "1-", "70000", "-1"] {
            assert!(wrong.parse::<Partitions>().is_err(), "{wrong}");
        }
    }
}
