//! The order in which nodes are listed for people: by name, with `node2` before `node10`.
//!
//! Node IDs depend on the order in which the nodes joined.

/// A name, split so that numbers are compared by value.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeOrder(Vec<Part>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// The length and the digits, without leading zeros.
    Number(usize, String),
    Text(String),
}

impl NodeOrder {
    /// The sort key of a node with this name.
    pub fn of(name: &str) -> Self {
        let mut parts = Vec::new();
        let mut rest = name;
        while let Some(first) = rest.chars().next() {
            let is_number = first.is_ascii_digit();
            let end = rest.find(|next: char| next.is_ascii_digit() != is_number);
            let (part, next) = rest.split_at(end.unwrap_or(rest.len()));
            parts.push(if is_number {
                let digits = part.trim_start_matches('0');
                Part::Number(digits.len(), digits.to_owned())
            } else {
                Part::Text(part.to_owned())
            });
            rest = next;
        }
        Self(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_names_are_compared_by_value() {
        let sorted = ["1", "10", "a", "node", "node2", "node2-b1", "node010", "node11", "z1"];
        let mut names = sorted;
        names.reverse();
        names.sort_by_cached_key(|name| NodeOrder::of(name));
        assert_eq!(names, sorted);
    }
}
