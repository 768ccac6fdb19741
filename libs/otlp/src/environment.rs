//! Turns the standard variables of OpenTelemetry into [`Settings`]. Each variable works, or gets a warning.
//!
//! The SDK itself reads the headers, the span limits and the temporality. This module only checks those variables,
//! because the SDK ignores a bad value silently. This module reads all other variables, either because they apply to
//! our own transport, queues and sampling, or because the SDK departs from the specification (it doesn't decode
//! resource attributes).
//!
//! A *signal* is one kind of exported data: traces, logs or metrics. An exporter's option can be set by the *common*
//! variable, such as `OTEL_EXPORTER_OTLP_TIMEOUT`, or by a signal's *own* variable, such as
//! `OTEL_EXPORTER_OTLP_LOGS_TIMEOUT`. The signal's own variable takes precedence.

use crate::bounded::{SIGNALS, Signal};
use crate::client_certificate::ClientCertificate;
use crate::sampler::Sampler;
use crate::settings::{
    Batching, Destination, ENDPOINT_VARIABLE, INTERVAL_VARIABLE, METRICS_INTERVAL_SECONDS, Protocol,
    RATIO_VARIABLE, SAMPLER_VARIABLE, Settings, check_endpoint, is_header, is_url,
};
use crate::variables::Variables;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The longest time that a variable may set.
const MAX_MS: u32 = i32::MAX as u32;
/// The largest queue size that a variable may set. The SDK allocates the whole queue at the start.
const MAX_QUEUE: u32 = 1_000_000;
/// How long the collector may take to answer, unless a variable sets the time.
const TIMEOUT_MS: u32 = 10_000;
/// OTLP's standard ports.
const GRPC_PORT: u16 = 4317;
const HTTP_PORT: u16 = 4318;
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
        .map(|signal| read_destination(variables, signal, addresses.by_signal[signal as usize].as_ref()));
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
    /// In the order of [`SIGNALS`]. It is `None` for a signal that is not exported.
    by_signal: [Option<Address>; 3],
}

/// The address that one signal is sent to, by where it was set.
enum Address {
    /// The signal's own variable.
    Own(String),
    /// The common variable.
    Common(String),
    /// The config's key, in place of the variables.
    Preset(String),
}

impl Address {
    fn as_str(&self) -> &str {
        let (Address::Own(url) | Address::Common(url) | Address::Preset(url)) = self;
        url.trim()
    }

    /// Whether gRPC may be spoken there. The protocol's variable is often set for a whole machine, and then says nothing
    /// about an address that is plainly one for HTTP, or that the config has set.
    fn may_serve_grpc(&self) -> bool {
        let Ok(url) = self.as_str().parse::<http::Uri>() else { return false };
        let is_grpc_port = match self {
            Address::Preset(_) => url.port_u16() == Some(GRPC_PORT),
            Address::Own(_) | Address::Common(_) => url.port_u16() != Some(HTTP_PORT),
        };
        is_grpc_port && url.path() == "/"
    }

    /// The URL to send to. By HTTP, each signal has its own path below a base address.
    fn url(&self, signal: Signal, protocol: Protocol) -> String {
        if protocol == Protocol::Grpc || matches!(self, Address::Own(_)) {
            return self.as_str().to_owned();
        }
        format!("{}/v1/{}", self.as_str().trim_end_matches('/'), SIGNALS[signal as usize])
    }
}

/// Reads where each signal is sent: to the URL in its own variable, or else to the base address. The base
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
        let own = read_own_endpoint(variables, signal, preset_overrides).map(Address::Own);
        let shared = base.clone().map(if preset_overrides { Address::Preset } else { Address::Common });
        apply_exporter_variable(variables, signal, own.or(shared))
    });
    Addresses { base, by_signal }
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
    url: Option<Address>,
) -> Option<Address> {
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

/// Reads the URL in the variable `name`. Returns `None` if it is unset or invalid.
fn read_endpoint(
    variables: &mut Variables<'_>,
    name: &str,
    expected: &str,
    is_valid: fn(&str) -> bool,
) -> Option<String> {
    // For gRPC, the specification also allows `host:port`. That means TLS, unless a variable says that it is insecure.
    let mut is_set_to = |option: &str, wanted: &str| {
        let own = variables.get(&name.replace("ENDPOINT", option));
        let value = own.or(variables.get(&format!("OTEL_EXPORTER_OTLP_{option}")));
        value.is_some_and(|value| value.eq_ignore_ascii_case(wanted))
    };
    let is_grpc = is_set_to("PROTOCOL", "grpc");
    let scheme = if is_set_to("INSECURE", "true") { "http" } else { "https" };

    variables.parse(name, expected, |given| {
        let url =
            if is_grpc && !given.contains('/') { format!("{scheme}://{given}") } else { given.to_owned() };
        is_valid(&url).then_some(url)
    })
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

/// Reads how one signal is sent. Returns `None` if it has no `address`, but checks its variables even then.
fn read_destination(
    variables: &mut Variables<'_>,
    signal: Signal,
    address: Option<&Address>,
) -> Option<Destination> {
    // These are read here only for their warnings.
    read_option(variables, signal, "INSECURE", |variables, name| variables.word(name, &["true", "false"]));
    for name in option_variables(signal, "HEADERS") {
        check_headers(variables, &name);
    }

    let protocol = read_protocol(variables, signal, address);
    let client_certificate = read_client_certificate(variables, signal);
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
        url: address?.url(signal, protocol),
        protocol,
        ca,
        client_certificate,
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

/// Reads the protocol for a signal's address. It is HTTP unless a variable asks for gRPC.
fn read_protocol(variables: &mut Variables<'_>, signal: Signal, address: Option<&Address>) -> Protocol {
    let asked = read_option(variables, signal, "PROTOCOL", |variables, name| {
        Some((name.to_owned(), variables.word(name, &["http/protobuf", "grpc"])?))
    });
    let Some((name, "grpc")) = asked else { return Protocol::Http };

    if address.is_none_or(Address::may_serve_grpc) {
        return Protocol::Grpc;
    }
    let why = format!(
        "the endpoint is one for HTTP; for gRPC, give one without a path, usually on port {GRPC_PORT}"
    );
    variables.ignore(&name, &why);
    Protocol::Http
}

/// Reads the certificate and the key that are shown to the collector. If either is missing or unusable, a variable gets a
/// warning, and no certificate is shown.
fn read_client_certificate(variables: &mut Variables<'_>, signal: Signal) -> Option<Arc<ClientCertificate>> {
    let [certificate, key] = ["CLIENT_CERTIFICATE", "CLIENT_KEY"].map(|option| {
        read_option(variables, signal, option, |variables, name| {
            Some((name.to_owned(), PathBuf::from(variables.get(name)?)))
        })
    });

    let (name, why) = match (certificate, key) {
        (None, None) => return None,
        (Some((name, _)), None) => (name, "it needs OTEL_EXPORTER_OTLP_CLIENT_KEY".to_owned()),
        (None, Some((name, _))) => (name, "it needs OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE".to_owned()),
        (Some((name, certificate_path)), Some((_, key_path))) => {
            match ClientCertificate::load(certificate_path, key_path) {
                Ok(certificate) => return Some(Arc::new(certificate)),
                Err(why) => (name, why),
            }
        }
    };
    variables.ignore(&name, &why);
    None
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
            "EXPORTER_OTLP_CLIENT_CERTIFICATE=/nowhere EXPORTER_OTLP_CLIENT_KEY=/key",
            "EXPORTER_OTLP_INSECURE=yes",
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
            ["c:4317", "grpc://c:4317", "unix:///run/otel", "unix:///run/otel EXPORTER_OTLP_PROTOCOL=GRPC"]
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
    fn grpc_is_spoken_unless_the_address_is_one_for_http() {
        use Protocol::{Grpc, Http};
        for (variables, preset, url, protocol) in [
            ("EXPORTER_OTLP_ENDPOINT=http://c:4317", None, "http://c:4317", Grpc),
            ("EXPORTER_OTLP_ENDPOINT=https://c/", None, "https://c/", Grpc),
            ("EXPORTER_OTLP_ENDPOINT=c:4317", None, "https://c:4317", Grpc),
            ("EXPORTER_OTLP_TRACES_ENDPOINT=c:4317 EXPORTER_OTLP_INSECURE=true", None, "http://c:4317", Grpc),
            (
                "EXPORTER_OTLP_ENDPOINT=http://c:1 EXPORTER_OTLP_TRACES_PROTOCOL=http/protobuf",
                None,
                "http://c:1/v1/traces",
                Http,
            ),
            ("EXPORTER_OTLP_ENDPOINT=http://c:4318", None, "http://c:4318/v1/traces", Http),
            ("EXPORTER_OTLP_ENDPOINT=https://c/otlp", None, "https://c/otlp/v1/traces", Http),
            ("EXPORTER_OTLP_TRACES_ENDPOINT=https://c/v1/traces", None, "https://c/v1/traces", Http),
            ("", Some("https://own"), "https://own/v1/traces", Http),
            ("", Some("http://own:4317"), "http://own:4317", Grpc),
        ] {
            let preset = Preset { endpoint: preset.map(str::to_owned), ..Preset::default() };
            let read = read_with(&format!("EXPORTER_OTLP_PROTOCOL=grpc {variables}"), &preset);
            let [Some(traces), ..] = read.settings.unwrap().destinations else { panic!("{variables}") };
            assert_eq!((traces.url.as_str(), traces.protocol), (url, protocol), "{variables}");
        }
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
