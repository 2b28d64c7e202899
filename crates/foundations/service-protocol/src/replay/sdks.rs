//! The SDKs that are known to stop at the barrier. It relies on behaviour that they do not document.

/// The oldest version of each SDK for which `tests/conformance` shows it.
pub const TESTED_SDKS: [(&str, [u32; 3]); 5] = [
    ("restate-sdk-typescript", [1, 17, 2]),
    ("restate-sdk-python", [1, 5, 5]),
    ("restate-sdk-rust", [0, 13, 0]),
    ("restate-sdk-go", [1, 2, 0]),
    ("restate-sdk-java", [2, 4, 0]),
];

/// The oldest tested version of the SDK that reports `sdk_version`, or of each SDK if that one is unknown.
pub fn needed_sdk(sdk_version: &str) -> String {
    let describe = |(name, [major, minor, patch]): (&str, [u32; 3])| format!("{name}/{major}.{minor}.{patch}");
    let same = TESTED_SDKS.into_iter().find(|(name, _)| sdk_version.split('/').next() == Some(name));
    same.map_or_else(|| TESTED_SDKS.map(describe).join(", "), describe)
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
    fn an_old_sdk_gets_its_own_needed_version() {
        assert_eq!(needed_sdk("restate-sdk-java/2.3.0_abcdef"), "restate-sdk-java/2.4.0");
        assert_eq!(needed_sdk("unknown").matches("restate-sdk-").count(), TESTED_SDKS.len());
    }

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
