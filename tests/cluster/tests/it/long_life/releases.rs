//! Thousands of releases of an application.
