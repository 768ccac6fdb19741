//! Turns the standard variables of OpenTelemetry into [`Settings`]. Each variable works, or gets a warning.
//!
//! The SDK itself reads the headers, the span limits and the temporality. This module only checks those variables,
//! because the SDK ignores a bad value silently. This module reads all other variables, either because they apply to
//! our own HTTP client, queues and sampling, or because the SDK departs from the specification (it doesn't decode
//! resource attributes).
//!
//! A *signal* is one kind of exported data: traces, logs or metrics. An exporter's option can be set by the *common*
//! variable, such as `OTEL_EXPORTER_OTLP_TIMEOUT`, or by a signal's *own* variable, such as
//! `OTEL_EXPORTER_OTLP_LOGS_TIMEOUT`. The signal's own variable takes precedence.

use crate::bounded::{SIGNALS, Signal};
use crate::sampler::Sampler;
use crate::settings::{
    Batching, Destination, ENDPOINT_VARIABLE, INTERVAL_VARIABLE, METRICS_INTERVAL_SECONDS, RATIO_VARIABLE,
    SAMPLER_VARIABLE, Settings, check_endpoint, is_header, is_url,
};
use crate::variables::Variables;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::time::Duration;

/// The longest time that a variable may set.
const MAX_MS: u32 = i32::MAX as u32;
/// The largest queue size that a variable may set. The SDK allocates the whole queue at the start.
const MAX_QUEUE: u32 = 1_000_000;
/// How long the collector may take to answer, unless a variable sets the time.
const TIMEOUT_MS: u32 = 10_000;
/// Why an endpoint variable is ignored when the [`Preset`] overrides it.
const ENDPOINT_IS_PRESET: &str = "`otlp_endpoint` is set";

/// The settings from a program's config. A variable that contradicts one of them is ignored.
#[derive(Debug, Default)]
pub struct Preset {
    /// The key `otlp_endpoint`.
    pub endpoint: Option<String>,
    /// The key `trace_sample_ratio`.
    pub ratio: Option<f64>,
    /// The key `otlp_metrics_interval_seconds`.
    pub interval_seconds: Option<u64>,
    /// The share of traces if neither `ratio` nor a variable sets one.
    pub default_ratio: f64,
}

/// What the variables ask for.
#[derive(Debug, Default)]
pub struct Environment {
    /// None if no collector is named, or `OTEL_SDK_DISABLED` forbids any export.
    pub settings: Option<Settings>,
    /// The variables that were ignored, each with a warning that is meant to be printed after the variable's name.
    pub ignored: BTreeMap<String, String>,
}

impl Environment {
    /// Reads the `OTEL_*` variables among `all`, the process's environment.
    pub fn read(all: &BTreeMap<String, String>, preset: &Preset) -> Environment {
        let mut variables = Variables::new(all);
        if variables.word("OTEL_SDK_DISABLED", &["true", "false"]) == Some("true") {
            return Environment::default();
        }

        let settings = read_settings(&mut variables, preset);
        Environment { settings, ignored: variables.warnings }
    }
}

/// Reads all settings. If no signal has an address, it returns `None`, and leaves the other variables unchecked.
fn read_settings(variables: &mut Variables<'_>, preset: &Preset) -> Option<Settings> {
    let addresses = read_addresses(variables, preset);
    if addresses.by_signal.iter().all(Option::is_none) {
        return None;
    }

    let sampler = read_sampler(variables, preset);
    let mut destinations = [Signal::Traces, Signal::Logs, Signal::Metrics]
        .map(|signal| read_destination(variables, signal, addresses.by_signal[signal as usize].clone()));
    if sampler == Sampler::ALWAYS_OFF {
        destinations[Signal::Traces as usize] = None;
    }

    let mut attributes = variables.pairs("OTEL_RESOURCE_ATTRIBUTES", |_, _| true);
    if let Some(name) = variables.get("OTEL_SERVICE_NAME") {
        attributes.push(("service.name".into(), name.into()));
    }
    let metrics_interval = read_metrics_interval(variables, preset);

    check_the_rest(variables);
    variables.report_unread();

    Some(Settings {
        endpoint: addresses.base,
        destinations,
        headers: HashMap::new(),
        ca: None,
        metrics_interval,
        sampler,
        attributes,
    })
}

/// Where the signals are sent.
struct Addresses {
    /// The collector's base address, such as `http://collector:4318`.
    base: Option<String>,
    /// Each signal's full URL, in the order of [`SIGNALS`]. It is `None` for a signal that is not exported.
    by_signal: [Option<String>; 3],
}

/// Reads where each signal is sent: to the URL in its own variable, or else to a path below the base address. The base
/// address comes from the preset, or else from the common variable.
fn read_addresses(variables: &mut Variables<'_>, preset: &Preset) -> Addresses {
    let expected = "a base address such as http://collector:4318, without user, query or a signal's path";
    let common_url = read_endpoint(variables, ENDPOINT_VARIABLE, expected, |url| check_endpoint(url).is_ok());

    // A preset endpoint overrides all endpoint variables. The exception is a preset that equals the common variable:
    // the two agree, so the signals' own variables still apply.
    let preset_overrides = preset.endpoint.is_some() && preset.endpoint != common_url;
    if preset_overrides && common_url.is_some() {
        variables.ignore(ENDPOINT_VARIABLE, ENDPOINT_IS_PRESET);
    }
    let base = preset.endpoint.clone().or(common_url);

    let by_signal = SIGNALS.map(|signal| {
        let own_url = read_own_endpoint(variables, signal, preset_overrides);
        let url = own_url.or_else(|| base.as_deref().map(|base| url_below(base, signal)));
        apply_exporter_variable(variables, signal, url)
    });
    Addresses { base, by_signal }
}

/// The standard URL of a signal at the collector with the address `base`.
fn url_below(base: &str, signal: &str) -> String {
    format!("{}/v1/{signal}", base.trim().trim_end_matches('/'))
}

/// Reads a signal's own endpoint variable. If the preset overrides it, the variable gets a warning and counts as unset.
fn read_own_endpoint(variables: &mut Variables<'_>, signal: &str, preset_overrides: bool) -> Option<String> {
    let name = format!("OTEL_EXPORTER_OTLP_{}_ENDPOINT", signal.to_uppercase());
    let expected = format!("an address such as http://collector:4318/v1/{signal}, without user");
    let url = read_endpoint(variables, &name, &expected, is_url)?;
    if preset_overrides {
        variables.ignore(&name, ENDPOINT_IS_PRESET);
        return None;
    }
    Some(url)
}

/// Returns `url`, unless a variable such as `OTEL_LOGS_EXPORTER=none` turns the signal off. The value `otlp` asks for
/// the export, so it gets a warning if there is no URL to export to.
fn apply_exporter_variable(
    variables: &mut Variables<'_>,
    signal: &str,
    url: Option<String>,
) -> Option<String> {
    let name = format!("OTEL_{}_EXPORTER", signal.to_uppercase());
    if url.is_none() {
        if variables.get(&name).is_some_and(|exporter| exporter.eq_ignore_ascii_case("otlp")) {
            variables.ignore(&name, &format!("{ENDPOINT_VARIABLE} names no collector"));
        }
        return None;
    }

    let is_turned_off = variables.word(&name, &["otlp", "none"]) == Some("none");
    if is_turned_off { None } else { url }
}

/// Reads the URL in the variable `name`. Returns `None` if it is unset, is invalid, or leads to a gRPC port.
fn read_endpoint(
    variables: &mut Variables<'_>,
    name: &str,
    expected: &str,
    is_valid: fn(&str) -> bool,
) -> Option<String> {
    let url = variables.parse(name, expected, |url| is_valid(url).then_some(url))?;
    let protocol = variables.get(&name.replace("ENDPOINT", "PROTOCOL"));
    let protocol = protocol.or_else(|| variables.get("OTEL_EXPORTER_OTLP_PROTOCOL"));
    // Ignore the endpoint only if the protocol is gRPC and the port is gRPC's standard one. On another port, a gateway
    // may serve HTTP too.
    if protocol.is_some_and(|name| name.eq_ignore_ascii_case("grpc"))
        && url.trim_end_matches('/').ends_with(":4317")
    {
        variables
            .ignore(name, "Holdfast does not export by gRPC; use the collector's HTTP port, usually 4318");
        return None;
    }
    Some(url.to_owned())
}

/// The names of the two variables for an exporter's option: the signal's own, and the common one.
fn option_variables(signal: Signal, option: &str) -> [String; 2] {
    [
        format!("OTEL_EXPORTER_OTLP_{}_{option}", SIGNALS[signal as usize].to_uppercase()),
        format!("OTEL_EXPORTER_OTLP_{option}"),
    ]
}

/// Reads an exporter's option from the signal's own variable, or else from the common variable. Both variables are
/// always read, so that each gets a warning if it is invalid.
fn read_option<'a, T>(
    variables: &mut Variables<'a>,
    signal: Signal,
    option: &str,
    read: impl Fn(&mut Variables<'a>, &str) -> Option<T>,
) -> Option<T> {
    let [own_name, common_name] = option_variables(signal, option);
    let own_value = read(variables, &own_name);
    let common_value = read(variables, &common_name);
    own_value.or(common_value)
}

/// Reads how one signal is sent. Returns `None` if it has no `url`, but checks its variables even then.
fn read_destination(
    variables: &mut Variables<'_>,
    signal: Signal,
    url: Option<String>,
) -> Option<Destination> {
    // The protocol and the headers are read only for their warnings.
    for name in option_variables(signal, "PROTOCOL") {
        check_protocol(variables, &name);
    }
    for name in option_variables(signal, "HEADERS") {
        check_headers(variables, &name);
    }

    let compression = read_option(variables, signal, "COMPRESSION", |variables, name| {
        variables.word(name, &["gzip", "none"])
    });
    let timeout_ms = read_option(variables, signal, "TIMEOUT", |variables, name| {
        variables.number(name, "milliseconds", 0..=MAX_MS)
    });
    let ca = read_option(variables, signal, "CERTIFICATE", read_certificate_path);
    let batching = match signal {
        Signal::Traces => read_batching(variables, "OTEL_BSP", Batching::SPANS),
        Signal::Logs => read_batching(variables, "OTEL_BLRP", Batching::LOGS),
        // Metrics have no queue, so this value only fills the field.
        Signal::Metrics => Batching::SPANS,
    };

    let timeout_ms = match timeout_ms {
        None => TIMEOUT_MS,
        // A timeout of 0 means no limit.
        Some(0) => MAX_MS,
        Some(ms) => ms,
    };
    Some(Destination {
        url: url?,
        ca,
        gzip: compression == Some("gzip"),
        timeout: millis(timeout_ms),
        batching,
    })
}

/// Reads the path of the collector's certificate authority. If that file can't be loaded, the variable gets a warning
/// and counts as unset.
fn read_certificate_path(variables: &mut Variables<'_>, name: &str) -> Option<PathBuf> {
    let path = PathBuf::from(variables.get(name)?);
    if let Err(error) = client::http::Access::load(None, None, Some(&path)) {
        variables.ignore(name, &error.to_string());
        return None;
    }
    Some(path)
}

/// Warns if the variable `name` asks for a protocol that Holdfast does not export with.
fn check_protocol(variables: &mut Variables<'_>, name: &str) {
    let expected = "http/protobuf, the only protocol that Holdfast exports with; \
        the endpoint must be the collector's HTTP port, usually 4318";
    variables.parse(name, expected, |protocol| protocol.eq_ignore_ascii_case("http/protobuf").then_some(()));
}

/// Warns if the headers in the variable `name` would not work as intended.
fn check_headers(variables: &mut Variables<'_>, name: &str) {
    const COMMON: &str = "OTEL_EXPORTER_OTLP_HEADERS";
    // This call warns of malformed entries.
    variables.pairs(name, is_header);

    // The SDK takes the value literally. Unlike `Variables::get`, it keeps quotes, and counts an empty variable as set.
    let Some(literal) = variables.literal(name) else { return };
    let warning = match variables.get(name) {
        None if name != COMMON && variables.get(COMMON).is_some() => {
            format!("is empty, but hides {COMMON}; unset it")
        }
        Some(unquoted) if unquoted != literal.trim() => {
            "has quotes around it, which spoil its headers; remove them".to_owned()
        }
        _ => return,
    };
    variables.warnings.insert(name.to_owned(), warning);
}

/// Reads the limits of one queue from the variables whose names begin with `prefix`.
fn read_batching(variables: &mut Variables<'_>, prefix: &str, default: Batching) -> Batching {
    let mut items = |name: &str, max: u32| variables.number(&format!("{prefix}_{name}"), "items", 1..=max);
    let queue = items("MAX_QUEUE_SIZE", MAX_QUEUE).unwrap_or(default.queue);
    let message = items("MAX_EXPORT_BATCH_SIZE", queue).unwrap_or(default.message);
    let delay_ms = variables.number(&format!("{prefix}_SCHEDULE_DELAY"), "milliseconds", 1..=MAX_MS);
    Batching { queue, message, delay: delay_ms.map_or(default.delay, millis) }
}

/// Chooses the sampler. The variables decide, unless they contradict the preset's ratio.
fn read_sampler(variables: &mut Variables<'_>, preset: &Preset) -> Sampler {
    let name = variables.word(SAMPLER_VARIABLE, &Sampler::NAMES);
    let ratio = variables.parse(RATIO_VARIABLE, "a number from 0 to 1", |text| {
        text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio))
    });
    if ratio.is_some() && name.is_some_and(|name| !name.ends_with("ratio")) {
        variables.ignore(RATIO_VARIABLE, &format!("this {SAMPLER_VARIABLE} takes no argument"));
    }

    // A ratio without a sampler's name means a parent-based sampler, although the specification requires the name.
    let requested = match name {
        Some(name) => Some(Sampler::named(name, ratio)),
        None => ratio.map(Sampler::parent_based),
    };
    match (requested, preset.ratio) {
        (Some(requested), Some(preset_ratio)) if requested.ratio != preset_ratio => {
            let why = "`trace_sample_ratio` is set";
            if name.is_some() {
                variables.ignore(SAMPLER_VARIABLE, why);
            }
            if ratio.is_some() {
                variables.ignore(RATIO_VARIABLE, why);
            }
            Sampler::parent_based(preset_ratio)
        }
        (Some(requested), _) => requested,
        (None, preset_ratio) => Sampler::parent_based(preset_ratio.unwrap_or(preset.default_ratio)),
    }
}

/// Chooses the time between exports of metrics. The variable decides, unless it contradicts the preset's interval.
fn read_metrics_interval(variables: &mut Variables<'_>, preset: &Preset) -> Duration {
    match (variables.number(INTERVAL_VARIABLE, "milliseconds", 1..=MAX_MS), preset.interval_seconds) {
        (Some(ms), Some(preset_seconds)) if u64::from(ms.div_ceil(1_000)) != preset_seconds => {
            variables.ignore(INTERVAL_VARIABLE, "`otlp_metrics_interval_seconds` is set");
            Duration::from_secs(preset_seconds)
        }
        (Some(ms), _) => millis(ms),
        (None, preset_seconds) => Duration::from_secs(preset_seconds.unwrap_or(METRICS_INTERVAL_SECONDS)),
    }
}

/// Checks the variables that the SDK reads, or that can only confirm what Holdfast does anyway.
fn check_the_rest(variables: &mut Variables<'_>) {
    for limited in ["ATTRIBUTE", "EVENT", "LINK"] {
        variables.number(&format!("OTEL_SPAN_{limited}_COUNT_LIMIT"), "items", 0..=u32::MAX);
    }
    variables
        .word("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", &["cumulative", "delta", "lowmemory"]);
    variables
        .word("OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION", &["explicit_bucket_histogram"]);
    variables.word("OTEL_PROPAGATORS", &["tracecontext", "tracecontext,baggage"]);
}

fn millis(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const ON: &str = "EXPORTER_OTLP_ENDPOINT=http://c:4318/";

    fn read_with(variables: &str, preset: &Preset) -> Environment {
        let pairs = variables.split(' ').filter_map(|one| one.split_once('='));
        Environment::read(
            &pairs.map(|(name, value)| (format!("OTEL_{name}"), value.into())).collect(),
            preset,
        )
    }

    /// Reads `NAME=value NAME=value`, with the names lacking `OTEL_`.
    pub(crate) fn read(variables: &str) -> Environment {
        read_with(variables, &Preset { default_ratio: 0.25, ..Preset::default() })
    }

    fn settings(variables: &str) -> Settings {
        let read = read(&format!("{ON} {variables}"));
        assert_eq!(read.ignored, BTreeMap::new());
        read.settings.unwrap()
    }

    fn urls(settings: &Settings) -> [Option<&str>; 3] {
        settings.destinations.each_ref().map(|to| to.as_ref().map(|to| to.url.as_str()))
    }

    #[test]
    fn a_variable_without_effect_is_named_and_the_export_goes_on() {
        for variable in [
            "SDK_DISABLED=1",
            "TRACES_SAMPLER=xray",
            "TRACES_SAMPLER_ARG=endpoint=http://j",
            "TRACES_SAMPLER_ARG=0.5 TRACES_SAMPLER=always_on",
            "METRIC_EXPORT_INTERVAL=0",
            "METRIC_EXPORT_TIMEOUT=5",
            "LOGS_EXPORTER=console",
            "PROPAGATORS=b3",
            "RESOURCE_ATTRIBUTES=team",
            "BSP_MAX_QUEUE_SIZE=0",
            "BLRP_MAX_EXPORT_BATCH_SIZE=9 BLRP_MAX_QUEUE_SIZE=8",
            "SPAN_LINK_COUNT_LIMIT=-1",
            "EXPORTER_OTLP_PROTOCOL=grpc",
            "EXPORTER_OTLP_LOGS_PROTOCOL=http/json",
            "EXPORTER_OTLP_LOGS_ENDPOINT=c:4318",
            "EXPORTER_OTLP_COMPRESSION=zstd",
            "EXPORTER_OTLP_TIMEOUT=10s",
            "EXPORTER_OTLP_HEADERS=authorization:secret",
            "EXPORTER_OTLP_HEADERS='a=secret'",
            "EXPORTER_OTLP_LOGS_HEADERS= EXPORTER_OTLP_HEADERS=a=secret",
            "EXPORTER_OTLP_CERTIFICATE=/nowhere",
            "EXPORTER_OTLP_CLIENT_KEY=/key",
            "EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE=often",
            "EXPORTER_OTLP_ENDPIONT=http://c",
        ] {
            let read = read(&format!("{ON} {variable}"));
            let name = format!("OTEL_{}", variable.split('=').next().unwrap());
            assert_eq!(read.ignored.keys().collect::<Vec<_>>(), [&name]);
            assert!(!read.ignored[&name].contains("secret"));
            assert!(urls(&read.settings.unwrap()).iter().all(Option::is_some), "{variable}");
        }
    }

    #[test]
    fn empty_variables_and_those_of_other_programs_are_not_reported() {
        let settings =
            settings("TRACES_SAMPLER= METRIC_EXPORT_INTERVAL= LOG_LEVEL= PYTHON_LOG_CORRELATION=true");
        assert_eq!(
            (settings.sampler, settings.metrics_interval.as_secs()),
            (Sampler::parent_based(0.25), 15)
        );
        assert!(read("TRACES_SAMPLER=xray LOGS_EXPORTER=console").ignored.is_empty(), "nothing is exported");
    }

    #[test]
    fn without_a_usable_endpoint_nothing_is_exported() {
        for endpoint in
            ["c:4317", "grpc://c:4317", "unix:///run/otel", "http://c:4317 EXPORTER_OTLP_PROTOCOL=GRPC"]
        {
            let read = read(&format!("EXPORTER_OTLP_ENDPOINT={endpoint}"));
            assert!(read.settings.is_none() && read.ignored.contains_key(ENDPOINT_VARIABLE), "{endpoint}");
        }
        assert!(read("TRACES_EXPORTER=otlp").ignored.contains_key("OTEL_TRACES_EXPORTER"));
        assert!(read(&format!("{ON} SDK_DISABLED=TRUE")).settings.is_none());
    }

    #[test]
    fn each_signal_has_its_own_endpoint_and_switch() {
        let traces = read("EXPORTER_OTLP_TRACES_ENDPOINT=http://t/spans").settings.unwrap();
        assert_eq!(urls(&traces), [Some("http://t/spans"), None, None]);
        let metrics = settings(
            "EXPORTER_OTLP_ENDPOINT=http://p/api/v1/otlp LOGS_EXPORTER=none TRACES_SAMPLER=always_off",
        );
        assert_eq!(urls(&metrics), [None, None, Some("http://p/api/v1/otlp/v1/metrics")]);
    }

    #[test]
    fn a_signals_option_comes_before_the_common_one() {
        let settings = settings(
            "EXPORTER_OTLP_COMPRESSION=GZIP EXPORTER_OTLP_LOGS_COMPRESSION=none BSP_SCHEDULE_DELAY=50 \
             EXPORTER_OTLP_TIMEOUT=300 EXPORTER_OTLP_METRICS_TIMEOUT=0",
        );
        let [traces, logs, metrics] = settings.destinations.map(Option::unwrap);
        assert_eq!([traces.gzip, logs.gzip, metrics.gzip], [true, false, true]);
        assert_eq!([traces.timeout, logs.timeout, metrics.timeout], [300, 300, MAX_MS].map(millis));
        assert_eq!([traces.batching.delay, logs.batching.delay], [50, 2_000].map(millis));
    }

    #[test]
    fn a_sampler_has_its_ratio() {
        for (variables, ratio) in [
            ("TRACES_SAMPLER_ARG=0.5", 0.5),
            ("TRACES_SAMPLER=Always_On", 1.0),
            ("TRACES_SAMPLER=parentbased_always_off", 0.0),
            ("TRACES_SAMPLER=traceidratio", 1.0),
            ("TRACES_SAMPLER=parentbased_traceidratio TRACES_SAMPLER_ARG=0.1", 0.1),
        ] {
            assert_eq!(settings(variables).sampler.ratio, ratio, "{variables}");
        }
    }

    #[test]
    fn a_programs_own_keys_come_first_and_the_variables_that_they_override_are_named() {
        let endpoint = Some("http://own".to_owned());
        let preset = Preset { endpoint, ratio: Some(0.5), interval_seconds: Some(7), default_ratio: 0.0 };
        let overridden =
            "EXPORTER_OTLP_TRACES_ENDPOINT=http://t TRACES_SAMPLER=always_on METRIC_EXPORT_INTERVAL=1";
        let read = read_with(&format!("{ON} {overridden} LOGS_EXPORTER=none"), &preset);
        assert_eq!(read.ignored.len(), 4, "{:?}", read.ignored);
        let settings = read.settings.unwrap();
        assert_eq!(urls(&settings), [Some("http://own/v1/traces"), None, Some("http://own/v1/metrics")]);
        assert_eq!((settings.sampler.ratio, settings.metrics_interval.as_secs()), (0.5, 7));
    }
}
