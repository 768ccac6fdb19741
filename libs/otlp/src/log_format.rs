//! Formats a program's log lines: as text for people on standard error, or as one JSON object per line on standard
//! output, which is what log collectors for containers expect.
//!
//! A field must have the same type in every line. A search engine for logs takes the field's type from the first line,
//! and refuses later lines with another type.

use crate::Export;
use program::log::{Line, Output};
use std::io::{self, IsTerminal};
use std::str::FromStr;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::fmt::format::{DefaultFields, Format, Json, JsonFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, Layer};
use tracing_subscriber::prelude::*;
use tracing_subscriber::registry::LookupSpan;

/// The variable that says how every program writes its lines; a coordinator also has the key `log_format`.
pub const FORMAT_VARIABLE: &str = "HOLDFAST_LOG_FORMAT";
/// The default log levels. The OTLP exporter's own logging is off, because it would log every message that fails.
const LEVELS: &str = "info,opentelemetry=warn,opentelemetry_sdk=warn,opentelemetry-otlp=off";

/// Builds the log filter. `RUST_LOG` is often set for another program, so it replaces [`LEVELS`] only if it contains a
/// global level such as `debug`. Directives for single targets, such as `hyper=debug`, are added to [`LEVELS`].
fn directives(rust_log: &str) -> String {
    let rust_log = program::input::unquoted(rust_log);
    let is_level =
        |part: &str| !part.is_empty() && part.parse::<tracing::level_filters::LevelFilter>().is_ok();
    if rust_log.split(',').any(is_level) { rust_log.to_owned() } else { format!("{LEVELS},{rust_log}") }
}

/// How lines are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

impl FromStr for LogFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<LogFormat, String> {
        match program::input::unquoted(text).to_ascii_lowercase().as_str() {
            "text" | "" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            _ => Err(format!("`{text}` is no format of log lines: must be text or json")),
        }
    }
}

/// Sets up logging for a program that has no config for it. With `has_output`, the program prints its results to
/// standard output, so its log lines stay on standard error.
pub fn init(export: &Export, service: &str, has_output: bool) -> Result<(), String> {
    let format = match std::env::var(FORMAT_VARIABLE) {
        Ok(text) => text.parse().map_err(|why| format!("{FORMAT_VARIABLE}: {why}"))?,
        Err(_) => LogFormat::Text,
    };
    let filter = EnvFilter::new(directives(&std::env::var("RUST_LOG").unwrap_or_default()));
    let base = tracing_subscriber::registry().with(filter).with(export.log_layer());

    let output = match format {
        LogFormat::Json if has_output => Output::JsonStderr,
        LogFormat::Json => Output::JsonStdout,
        LogFormat::Text => Output::TextStderr,
    };
    program::log::start(output).map_err(|e| format!("can't start the thread that writes log lines: {e}"))?;

    // `try_init` fails if the program has already set up its own subscriber. That subscriber then stays in use.
    let _ = match format {
        LogFormat::Json => base.with(json("service", service).with_writer(Line::default)).try_init(),
        LogFormat::Text => base.with(text().with_writer(Line::default)).try_init(),
    };
    export.warnings().iter().for_each(|warning| program::passing!(warn, "{warning}"));
    Ok(())
}

/// Lines for people, coloured if standard error is a terminal.
pub fn text<S>() -> Layer<S, DefaultFields, TextFormat>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let ansi = io::stderr().is_terminal();
    tracing_subscriber::fmt::layer()
        .with_ansi(ansi)
        .map_event_format(|inner| TextFormat(inner.with_ansi(ansi)))
}

/// The text format with the incident and the trace, if any, after everything else.
pub struct TextFormat(Format);

impl<S> FormatEvent<S, DefaultFields> for TextFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, DefaultFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let mut line = String::with_capacity(256);
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writer.write_str(line.strip_suffix('\n').unwrap_or(&line))?;
        if let Some(incident) = crate::context::incident() {
            write!(writer, " incident={incident}")?;
        }
        if let Some(current) = crate::context::current() {
            write!(writer, " trace_id={}", current.trace)?;
        }
        writeln!(writer)
    }
}

/// Formats each line as a JSON object with the field `key` set to `name`, which tells the programs' lines apart.
pub fn json<S>(key: &str, name: &str) -> Layer<S, JsonFields, NamedJsonFormat>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let name = serde_json::Value::from(name).to_string();
    tracing_subscriber::fmt::layer()
        .json()
        .flatten_event(true)
        .map_event_format(|inner| NamedJsonFormat { inner, opening: format!("{{\"{key}\":{name},") })
}

/// The JSON format, with the program's name, the incident, and the trace and span ids before all other fields.
pub struct NamedJsonFormat {
    inner: Format<Json>,
    /// The start of every line: the opening brace and the field that names the program.
    opening: String,
}

impl<S> FormatEvent<S, JsonFields> for NamedJsonFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, JsonFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let mut line = String::with_capacity(256);
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        // Replace the opening brace, so that our fields come first.
        let rest = line.strip_prefix('{').unwrap_or(&line);
        writer.write_str(&self.opening)?;
        if let Some(incident) = crate::context::incident() {
            write!(writer, "\"incident\":{},", serde_json::Value::from(incident))?;
        }
        if let Some(current) = crate::context::current() {
            write!(writer, "\"trace_id\":\"{}\",\"span_id\":\"{}\",", current.trace, current.span)?;
        }
        writer.write_str(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Kept(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Kept {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn rust_log_of_another_program_silences_nothing() {
        use tracing::level_filters::LevelFilter;
        let filter = |rust_log| EnvFilter::new(directives(rust_log));
        for rust_log in ["", "myapp=debug", "verbose", "a=b=c"] {
            assert!(filter(rust_log).to_string().split(',').any(|part| part == "info"), "{rust_log}");
        }
        assert_eq!(filter("error").max_level_hint(), Some(LevelFilter::ERROR));
    }

    #[test]
    fn a_line_is_one_object_with_who_wrote_it_and_its_place_in_a_trace() {
        let (kept, at) = (Kept::default(), "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
        let writer = kept.clone();
        let lines = tracing_subscriber::registry()
            .with(json("node", "node \"1\"").with_writer(move || writer.clone()));
        let current = crate::Context::sampled(at).unwrap();
        tracing::subscriber::with_default(lines, || {
            crate::context::call_within(&crate::Tracer::default(), current, || {
                tracing::warn!(term = 7, leader = "n2", "lost\ncontact");
            });
        });
        let text = String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            (&line["node"], &line["term"], &line["leader"]),
            (&"node \"1\"".into(), &7.into(), &"n2".into())
        );
        assert_eq!((&line["level"], &line["message"]), (&"WARN".into(), &"lost\ncontact".into()));
        assert_eq!(line["trace_id"], "4bf92f3577b34da6a3ce929d0e0e4736");
    }

    #[test]
    fn a_line_names_its_incident_in_both_formats_even_without_a_trace() {
        let kept = Kept::default();
        let (first, second) = (kept.clone(), kept.clone());
        let lines = tracing_subscriber::registry()
            .with(text().with_writer(move || first.clone()))
            .with(json("service", "s").with_writer(move || second.clone()));
        let scope = crate::context::IncidentScope::new("i-1", None);
        let log = scope.call(|| crate::context::carried(|| tracing::warn!("stuck")));
        tracing::subscriber::with_default(lines, log);
        let written = String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
        let (text, json) = written.split_once('\n').unwrap();
        assert!(text.ends_with("stuck incident=i-1"), "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(json).unwrap()["incident"], "i-1");
    }

    #[test]
    fn a_format_is_named() {
        assert_eq!("JSON".parse(), Ok(LogFormat::Json));
        assert!("xml".parse::<LogFormat>().unwrap_err().contains("text or json"));
    }
}
