"""The loads and cases of benches/compare. Each has a function `measure_…`, which takes a `Round`."""
