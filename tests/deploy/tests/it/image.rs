//! The container image contains only the C and C++ libraries and OpenSSL, so the programs must not need others.

use std::process::Command;

use abide_test_cluster::beside_the_test;

/// Release builds compile RocksDB in. Development builds link a shared library, see `scripts/bootstrap`.
const ONLY_IN_DEVELOPMENT: &str = "librocksdb";

/// The libraries in `distroless/cc`, without `.so`.
const IN_THE_IMAGE: [&str; 12] = [
    "linux-vdso",
    "ld-linux-x86-64",
    "ld-linux-aarch64",
    "libc",
    "libm",
    "libdl",
    "libpthread",
    "librt",
    "libgcc_s",
    "libstdc++",
    // From `distroless/base`, which `cc` extends.
    "libssl",
    "libcrypto",
];

#[test]
fn programs_link_only_libraries_of_the_image() {
    for program in ["abide-server", "abidectl", "abide"] {
        let output = Command::new("ldd").arg(beside_the_test(program)).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let mut count = 0;
        for line in text.lines() {
            let path = line.split_whitespace().next().unwrap();
            let name = path.rsplit('/').next().unwrap();
            let library = name.split(".so").next().unwrap();
            assert!(
                IN_THE_IMAGE.contains(&library) || library == ONLY_IN_DEVELOPMENT,
                "{program} links {name}:\n{text}"
            );
            count += 1;
        }
        assert!(count > 3, "unexpected output of ldd for {program}:\n{text}");
    }
}
