"""What the cases of benches/compare share: programs, clusters, delays and figures. Start at `bench`."""
