//! Sets up logging: warnings and errors go to stderr, other messages to stdout. Start at [`start`].

use std::error::Error;
use std::fmt;
use std::io::{self, IsTerminal as _};

use abide_config::{Config, LogFormat};
use abide_input::names::closest;
use abide_node::LogFilter;
use abide_supervisor::output::{self, Stream};
use abide_terminal::escape;
use abide_types::credentials::masked_text;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::fmt::{FmtContext, format};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

/// This environment variable overrides the configured filter.
const FILTER_VARIABLE: &str = "RUST_LOG";

const LEVELS: [&str; 5] = ["error", "warn", "info", "debug", "trace"];

/// The raft library. Its messages below ERROR are hidden by default.
const RAFT: &str = "openraft";

/// What follows ESC in the styles of the log. None of them hides or moves text.
const STYLES: [&str; 15] = [
    "[0m", "[1m", "[2m", "[3m", "[2;3m", "[31m", "[32m", "[33m", "[34m", "[35m", "[1;31m", "[1;32m", "[1;33m",
    "[1;34m", "[1;35m",
];

/// Starts logging. The result changes the filter at runtime.
pub(crate) fn start(config: &Config) -> Result<LogFilter, Box<dyn Error>> {
    let from_environment = filter_of_environment();
    let (origin, text) = match &from_environment {
        Some(filter) => (FILTER_VARIABLE, filter),
        None => ("log-filter", &config.log_filter),
    };
    let filter = filter(text).map_err(|error| format!("{origin}: {error}"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let colours = !config.log_disable_ansi_codes
        && io::stdout().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let stderr = move || Escaping { stream: Stream::Stderr, colours };
    let stdout = move || Escaping { stream: Stream::Stdout, colours };
    let writer = stderr.with_max_level(Level::WARN).or_else(stdout);
    let time = LogTime::of_environment();
    let layer =
        tracing_subscriber::fmt::layer::<Registry>().with_timer(time.clone()).with_writer(writer).with_ansi(colours);
    let layer = match config.log_format {
        LogFormat::Pretty => layer.pretty().with_file(false).with_line_number(false).boxed(),
        LogFormat::Compact => layer.compact().boxed(),
        LogFormat::Json => {
            let inner = format().with_timer(time).json().flatten_event(true);
            let layer = layer.json().event_format(WithNode::new(config, inner));
            layer.boxed()
        }
    };
    // Not a filter of the layer: that would drop the next message of a thread after a library, such
    // as rdkafka, has asked whether a disabled level is enabled.
    let started = tracing_subscriber::registry().with(layer).with(filter).try_init();
    started.map_err(|error| format!("cannot start logging: {error}"))?;
    output::start().map_err(|error| format!("cannot start logging: {error}"))?;
    let apply = move |text: &str| {
        let filter = self::filter(text)?;
        handle.reload(filter).map_err(|error| error.to_string())
    };
    Ok(LogFilter::new(text.clone(), Box::new(apply)))
}

/// Replaces the configured filter by the one of the environment, if there is one.
pub(crate) fn override_filter(config: &mut Config) {
    if let Some(filter) = filter_of_environment() {
        config.log_filter = filter;
    }
}

fn filter_of_environment() -> Option<String> {
    std::env::var(FILTER_VARIABLE).ok().filter(|filter| !filter.is_empty())
}

/// Writes the time of a message in the zone that the variable `TZ` names, or else in UTC.
#[derive(Clone)]
struct LogTime(Option<TimeZone>);

impl LogTime {
    fn of_environment() -> Self {
        let zone = std::env::var("TZ").ok().and_then(|name| abide_input::time::zone(name.trim_start_matches(':')));
        Self(zone)
    }
}

impl FormatTime for LogTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let now = Timestamp::now();
        match self.0.as_ref().map(|zone| zone.to_offset(now)).filter(|offset| !offset.is_zero()) {
            Some(offset) => write!(writer, "{:.6}", now.display_with_offset(offset)),
            None => write!(writer, "{now:.6}"),
        }
    }
}

fn filter(text: &str) -> Result<EnvFilter, String> {
    let wrong = |error: &dyn fmt::Display| {
        format!("invalid log filter '{text}': {error}; use a filter such as warn,abide=info")
    };
    // An empty filter logs only errors, which is hardly intended.
    if text.trim().is_empty() {
        return Err(wrong(&"it is empty"));
    }
    let directives: Vec<String> = text.split(',').map(directive).collect();
    let is_word = |text: &str| text.chars().all(char::is_alphabetic);
    if let [word] = &directives[..]
        && is_word(word)
        && word.parse::<LevelFilter>().is_err()
        && closest(word, LEVELS).is_some()
    {
        // As the name of a module, it would hide all messages.
        return Err(wrong(&"unknown level"));
    }
    let filter = EnvFilter::try_new(directives.join(",")).map_err(|error| wrong(&error))?;
    // openraft logs a warning for each message to a dead peer, twenty times per second. Abide logs the important events
    // itself.
    if text.contains(RAFT) {
        Ok(filter)
    } else {
        let quiet = format!("{RAFT}=error").parse();
        // That module logs an error for each call that meets a stop. Its callers handle the result, and report failures.
        let calls = format!("{RAFT}::raft=off").parse();
        let filter = filter.add_directive(quiet.map_err(|error| wrong(&error))?);
        Ok(filter.add_directive(calls.map_err(|error| wrong(&error))?))
    }
}

/// Translates the levels of other logging libraries.
fn directive(text: &str) -> String {
    let (target, level) = text.split_at(text.rfind('=').map_or(0, |at| at + 1));
    let level = match &*level.trim().to_ascii_lowercase() {
        "warning" | "warnings" => "warn",
        "err" | "errors" | "fatal" | "critical" | "severe" => "error",
        "information" | "notice" => "info",
        "verbose" => "debug",
        "none" => "off",
        _ => level.trim(),
    };
    [target.trim(), level].concat()
}

/// Escapes control characters and masks the credentials of URLs, because fields contain the keys and errors of users
/// and of libraries. Each write is a whole message.
struct Escaping<W> {
    stream: W,
    /// Whether the [`STYLES`] are kept.
    colours: bool,
}

impl<W: io::Write> io::Write for Escaping<W> {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(message);
        let text = masked_text(&text);
        let mut parts = text.split('\x1b');
        let mut escaped = escape(parts.next().unwrap_or_default()).into_owned();
        for part in parts {
            let is_style = self.colours && STYLES.iter().any(|style| part.starts_with(style));
            escaped.push_str(if is_style { "\x1b" } else { r"\u001b" });
            escaped.push_str(&escape(part));
        }
        self.stream.write_all(escaped.as_bytes())?;
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Adds the cluster and the node to each JSON line, to tell nodes apart in collected logs.
struct WithNode<F> {
    inner: F,
    /// `{"cluster_name":"c","node_name":"n",`
    head: String,
}

impl<F> WithNode<F> {
    fn new(config: &Config, inner: F) -> Self {
        let text = |text: &str| serde_json::Value::from(text).to_string();
        let cluster = text(&config.cluster_name);
        let node = text(&config.node_name);
        Self { inner, head: format!("{{\"cluster_name\":{cluster},\"node_name\":{node},") }
    }
}

impl<S, N, F> FormatEvent<S, N> for WithNode<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut line = String::new();
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        let rest = line.strip_prefix('{').ok_or(fmt::Error)?;
        writer.write_str(&self.head)?;
        writer.write_str(rest)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn levels_of_other_libraries_are_read() {
        let shown = |text| filter(text).map(|filter| filter.to_string());
        assert_eq!(shown("WARNING"), shown("warn"));
        assert_eq!(shown("warning, abide=Verbose\r"), shown("warn,abide=debug"));
        assert!(shown("wran").is_err());
        assert!(shown("hyper").is_ok());
    }

    #[test]
    fn invalid_filters_are_rejected() {
        for wrong in ["", "  ", "abide=loud", "a=b=c"] {
            let error = filter(wrong).unwrap_err();
            assert!(error.starts_with(&format!("invalid log filter '{wrong}'")), "{error}");
        }
    }

    #[test]
    fn only_the_styles_of_the_log_reach_the_terminal() {
        for (colours, key, expected) in [
            (true, "k", None),
            (true, "\x1b]0;\r\u{202e}", Some(r"\u001b]0;\u000d\u202e")),
            (false, "\x1b[31m", Some(r"\u001b[31m")),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let stream = file.reopen().unwrap();
            let writer = std::sync::Mutex::new(Escaping { stream, colours });
            let log = tracing_subscriber::fmt().with_writer(writer).with_ansi(colours);
            tracing::subscriber::with_default(log.pretty().finish(), || {
                let _span = tracing::info_span!("attempt", number = 1).entered();
                tracing::warn!(%key, "failed");
            });
            let text = std::fs::read_to_string(file.path()).unwrap();
            assert_eq!(text.contains('\x1b'), colours, "{text:?}");
            match expected {
                Some(escaped) => assert!(text.contains(escaped), "{text:?}"),
                None => assert!(!text.contains(r"\u"), "{text:?}"),
            }
        }
    }

    #[test]
    fn raft_messages_are_hidden_by_default() {
        assert!(filter("info").unwrap().to_string().contains("openraft=error"));
        assert!(filter("info").unwrap().to_string().contains("openraft::raft=off"));
        assert!(!filter("openraft=debug").unwrap().to_string().contains("openraft=error"));
    }
}
