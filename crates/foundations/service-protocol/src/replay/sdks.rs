//! The SDKs that are known to stop at the barrier. It relies on behaviour that they do not document.

/// The oldest version of each SDK for which `tests/conformance` shows it.
pub const TESTED_SDKS: [(&str, [u32; 3]); 5] = [
    ("restate-sdk-typescript", [1, 17, 2]),
    ("restate-sdk-python", [1, 5, 5]),
    ("restate-sdk-rust", [0, 13, 0]),
    ("restate-sdk-go", [1, 2, 0]),
    ("restate-sdk-java", [2, 4, 0]),
];

/// [`TESTED_SDKS`] as a list for a message.
pub fn tested_sdks() -> String {
    TESTED_SDKS.map(|(name, [major, minor, patch])| format!("{name}/{major}.{minor}.{patch}")).join(", ")
}

/// Whether an endpoint that reports `sdk_version` has a tested version, or a later one.
pub fn is_tested(sdk_version: &str) -> bool {
    let Some((sdk, version)) = sdk_version.split_once('/') else {
        return false;
    };
    let numbers = version.trim_start_matches('v').split(|c: char| !c.is_ascii_digit());
    let numbers: Vec<u32> = numbers.take(3).map_while(|part| part.parse().ok()).collect();
    let mut tested = TESTED_SDKS.iter();
    numbers.len() == 3 && tested.any(|(name, oldest)| *name == sdk && oldest[..] <= numbers[..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_and_other_sdks_are_not_tested() {
        for (version, expected) in [
            ("restate-sdk-typescript/1.17.2", true),
            ("restate-sdk-typescript/1.100.0", true),
            ("restate-sdk-typescript/1.9.9", false),
            ("restate-sdk-go/v1.2.0", true),
            ("restate-sdk-java/2.4.0_abcdef", true),
            ("restate-sdk-java/unknown", false),
            ("restate-sdk-ruby/9.0.0", false),
            ("", false),
        ] {
            assert_eq!(is_tested(version), expected, "{version}");
        }
    }
}
