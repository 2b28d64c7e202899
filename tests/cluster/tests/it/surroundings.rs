//! Wrong clocks, broken links, long round trips and old disks.
