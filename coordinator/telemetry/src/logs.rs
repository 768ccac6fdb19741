//! Sets up logging. Lines go to standard error as text, to standard output as JSON, or as JSON to a file that rotates
//! by size. They also always go to the ring buffer behind `GET /api/logs`.

use super::ring::{LogRing, RingLayer};
use coordinator_config::Config;
use otlp::Export;
use otlp::log_format::LogFormat;
use program::log::{Line, Output};
use program::rotating_file::{FileLimits, RotatingFile};
use std::io;
use std::sync::Arc;
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

/// Flushes the log lines and aborts the process. First saves `error`, so that this host's recovery daemon can quote it.
pub fn abort(error: &str) -> ! {
    program::fatal_error::leave(error);
    program::log::flush();
    std::process::abort()
}

/// Why logging can't be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("can't start the thread that writes log lines")]
    Thread(#[from] io::Error),
    /// The process already has a `tracing` subscriber.
    #[error("logging is set up already")]
    Twice,
}

/// Changes what is logged while the process runs. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LogControl {
    filter: reload::Handle<EnvFilter, Registry>,
    file_limits: Arc<FileLimits>,
}

impl LogControl {
    /// Applies the config's log level, `log_raft_events` and limits for the log file.
    pub fn apply_config(&self, config: &Config) {
        self.file_limits.set(config.log_max_size, config.log_backup_count);
        if let Err(error) = self.filter.reload(level_filter(config)) {
            program::passing!(error, %error, "can't change the log level");
        }
    }
}

/// Sets up the process's logging from the config. If `export` is set up for logs, the lines go there too.
pub fn init(config: &Config, export: &Export) -> Result<(LogRing, LogControl), LogError> {
    let ring = LogRing::default();
    let (filter, handle) = reload::Layer::new(level_filter(config));
    let file_limits = FileLimits::new(config.log_max_size, config.log_backup_count);
    let control = LogControl { filter: handle, file_limits: file_limits.clone() };
    let base = tracing_subscriber::registry()
        .with(filter)
        .with(RingLayer::new(ring.clone()))
        .with(export.log_layer());

    // `log_format` was validated when the config was read.
    let output = match (&config.log_file, config.log_format.parse().unwrap_or_default()) {
        (Some(path), _) if path.as_os_str() == "-" => Output::JsonStdout,
        (Some(path), _) => Output::JsonFile(RotatingFile::new(path, file_limits)),
        (None, LogFormat::Json) => Output::JsonStdout,
        (None, LogFormat::Text) => Output::TextStderr,
    };
    let is_text = matches!(output, Output::TextStderr);
    program::log::start(output)?;

    let installed = if is_text {
        base.with(otlp::log_format::text().with_writer(Line::default)).try_init()
    } else {
        base.with(otlp::log_format::json("node", &config.node_id).with_writer(Line::default)).try_init()
    };
    installed.map_err(|_| LogError::Twice)?;
    Ok((ring, control))
}

/// Logs our own modules at the configured level, libraries at WARN (or ERROR, if that is the configured level), and
/// Raft's events at DEBUG if `log_raft_events` is set.
///
/// The OpenTelemetry exporter is silenced, because it would log every failed message. `otlp` logs only when the
/// failures begin and end.
fn level_filter(config: &Config) -> EnvFilter {
    EnvFilter::new(directives(&config.log_level, config.log_raft_events))
}

/// The rules of [`level_filter`], in the syntax of [`EnvFilter`].
fn directives(log_level: &str, log_raft_events: bool) -> String {
    let level = match log_level.to_ascii_lowercase().as_str() {
        "warning" => "warn".to_owned(),
        other => other.to_owned(),
    };
    let libraries = if level == "error" { "error" } else { "warn" };
    let own_raft_modules = if log_raft_events { "debug" } else { level.as_str() };
    let raft_library = if log_raft_events { "debug" } else { libraries };
    format!(
        "{libraries},opentelemetry-otlp=off,coordinator={level},listener={level},client={level},program={level},otlp={level},coordinator_node::raft={own_raft_modules},coordinator_core::replica={own_raft_modules},raft={raft_library}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_quiet_and_raft_events_can_be_had() {
        assert_eq!(
            directives("INFO", false),
            "warn,opentelemetry-otlp=off,coordinator=info,listener=info,client=info,program=info,otlp=info,coordinator_node::raft=info,coordinator_core::replica=info,raft=warn"
        );
        assert!(
            directives("WARNING", true)
                .ends_with("coordinator_node::raft=debug,coordinator_core::replica=debug,raft=debug")
        );
        for level in ["ERROR", "WARN", "WARNING", "INFO", "DEBUG", "TRACE"] {
            assert!(EnvFilter::try_new(directives(level, true)).is_ok(), "{level}");
        }
    }
}
