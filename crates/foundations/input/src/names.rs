//! Compares names regardless of their spelling.

/// Names with a lower similarity are not suggested.
const SIMILARITY_MIN: f64 = 0.85;

/// Whether two names differ only in case and separators, such as `dry_run` and `dryRun`.
pub fn is_same(one: &str, other: &str) -> bool {
    letters(one).eq(letters(other))
}

/// The `known` name that `name` spells.
pub fn respell<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let exact = known.iter().find(|known| **known == name);
    exact.or_else(|| known.iter().find(|known| is_same(known, name))).copied()
}

/// The `known` name that is most likely meant by a mistyped one.
pub fn closest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // The comparison is quadratic.
    let name: String = letters(name).take(256).collect();
    let rate = |known| (strsim::jaro_winkler(&name, &String::from_iter(letters(known))), known);
    let best = known.into_iter().map(rate).max_by(|a, b| a.0.total_cmp(&b.0));
    best.filter(|(similarity, _)| *similarity >= SIMILARITY_MIN).map(|(_, known)| known)
}

fn letters(name: &str) -> impl Iterator<Item = char> {
    let letters = name.trim().chars().filter(|c| !['-', '_'].contains(c));
    letters.map(|c| c.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_are_read_and_mistakes_only_suggested() {
        let known = ["force", "dry_run"];
        assert_eq!(respell("Dry-Run", &known), Some("dry_run"));
        assert_eq!(respell("dry_rnu", &known), None);
        assert_eq!(closest("dry_rnu", known), Some("dry_run"));
        assert_eq!(closest("colour", known), None);
    }
}
