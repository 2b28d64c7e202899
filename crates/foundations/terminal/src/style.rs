//! The format of tables and times, which the user selects with options.

use std::sync::OnceLock;

use clap::{Args, ValueEnum};

/// The style from the command line. Tests use the defaults.
static STYLE: OnceLock<Style> = OnceLock::new();

/// If one value had a description, clap would spread each option of each help over several lines.
const NO_HELP: Option<&str> = None;

/// The format of tables and times.
#[derive(Debug, Clone, Copy, Args)]
#[command(next_help_heading = "Global options")]
pub struct Style {
    /// Set the style of tables
    #[arg(long, value_enum, value_name = "STYLE", default_value_t = TableStyle::Compact, global = true)]
    pub table_style: TableStyle,
    /// Set the format of times; `human` prints the time elapsed
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = TimeFormat::Human, global = true)]
    pub time_format: TimeFormat,
}

/// How tables separate their columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TableStyle {
    /// By two spaces.
    #[value(help = NO_HELP)]
    Compact,
    /// By lines.
    #[value(help = NO_HELP)]
    Borders,
}

/// How a past moment is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TimeFormat {
    /// As the time that has elapsed since.
    #[value(help = NO_HELP)]
    Human,
    /// As `2026-03-01T12:00:00Z`.
    #[value(help = NO_HELP)]
    Iso8601,
    /// As `Sun, 1 Mar 2026 12:00:00 +0000`.
    #[value(help = NO_HELP)]
    Rfc2822,
}

/// Sets the style. Must be called before any output. Only the first call has an effect.
pub fn use_style(style: Style) {
    let _ = STYLE.set(style);
}

pub(crate) fn has_borders() -> bool {
    STYLE.get().is_some_and(|style| style.table_style == TableStyle::Borders)
}

pub(crate) fn time_format() -> TimeFormat {
    STYLE.get().map_or(TimeFormat::Human, |style| style.time_format)
}
