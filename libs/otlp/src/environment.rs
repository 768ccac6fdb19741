//! The standard variables of OpenTelemetry. They are often set for a whole machine, with other programs in mind, so
//! as the specification asks, an empty one is unset, and one that can't be used is reported and ignored.

use crate::settings::{
    ENDPOINT_VARIABLE, INTERVAL_VARIABLE, METRICS_INTERVAL_SECONDS, RATIO_VARIABLE, Settings, Signals,
    check_endpoint, is_url,
};
use std::collections::HashMap;
use std::time::Duration;

/// What the variables ask for.
#[derive(Debug, Default)]
pub struct Environment {
    /// None if they name no collector that can be used.
    pub settings: Option<Settings>,
    /// Whether `OTEL_SDK_DISABLED` forbids any export.
    pub disabled: bool,
    /// Variables that were ignored, each with the words that follow its name.
    pub ignored: Vec<(String, String)>,
}

struct Variables<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    ignored: Vec<(String, String)>,
}

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<String> {
        Some(program::input::unquoted(&(self.lookup)(name)?).to_owned()).filter(|value| !value.is_empty())
    }

    fn is(&self, name: &str, word: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case(word))
    }

    fn parse<T: std::str::FromStr>(
        &mut self,
        name: &str,
        expected: &str,
        is_valid: impl Fn(&T) -> bool,
    ) -> Option<T> {
        let value = self.get(name)?.parse().ok().filter(is_valid);
        if value.is_none() {
            self.ignored.push((name.to_owned(), format!("is ignored: expected {expected}")));
        }
        value
    }

    fn check_protocols(&mut self) {
        for signal in ["", "TRACES_", "METRICS_", "LOGS_"] {
            let expected = "http/protobuf, the only protocol that Holdfast exports with; \
                the endpoint must be the collector's HTTP port, usually 4318";
            let name = format!("OTEL_EXPORTER_OTLP_{signal}PROTOCOL");
            self.parse(&name, expected, |protocol: &String| protocol.eq_ignore_ascii_case("http/protobuf"));
        }
    }

    /// Only port 4317 proves gRPC: elsewhere a gateway may serve both protocols.
    fn endpoint(&mut self, name: &str, is_valid: fn(&str) -> bool) -> Option<String> {
        let protocol = self
            .get(&name.replace("ENDPOINT", "PROTOCOL"))
            .or_else(|| self.get("OTEL_EXPORTER_OTLP_PROTOCOL"));
        let is_grpc =
            |url: &str| protocol.as_deref() == Some("grpc") && url.trim_end_matches('/').ends_with(":4317");
        self.parse(
            name,
            "an address for OTLP over HTTP (not gRPC), such as http://collector:4318",
            |url: &String| is_valid(url) && !is_grpc(url),
        )
    }
}

impl Environment {
    /// Reads them. `default_ratio` is the share of traces if they name none.
    pub fn read(lookup: &dyn Fn(&str) -> Option<String>, default_ratio: f64) -> Environment {
        let mut variables = Variables { lookup, ignored: Vec::new() };
        if variables.is("OTEL_SDK_DISABLED", "true") {
            return Environment { disabled: true, ..Environment::default() };
        }
        let endpoint = variables.endpoint(ENDPOINT_VARIABLE, |url| check_endpoint(url).is_ok());
        let mut signal_urls = HashMap::new();
        let [traces, metrics, logs] = ["traces", "metrics", "logs"].map(|signal| {
            let name = signal.to_uppercase();
            signal_urls.extend(
                variables
                    .endpoint(&format!("OTEL_EXPORTER_OTLP_{name}_ENDPOINT"), is_url)
                    .map(|url| (signal, url)),
            );
            (endpoint.is_some() || signal_urls.contains_key(signal))
                && !variables.is(&format!("OTEL_{name}_EXPORTER"), "none")
        });
        let settings = (traces || metrics || logs).then(|| {
            let ratio = variables
                .parse(RATIO_VARIABLE, "a number from 0 to 1", |ratio: &f64| (0.0..=1.0).contains(ratio));
            let interval_ms =
                variables.parse(INTERVAL_VARIABLE, "a number of milliseconds above 0", |ms: &u64| *ms > 0);
            variables.check_protocols();
            Settings {
                endpoint: endpoint.unwrap_or_default(),
                signal_urls,
                headers: HashMap::new(),
                ca: None,
                signals: Signals { traces, metrics, logs },
                metrics_interval: Duration::from_millis(
                    interval_ms.unwrap_or(METRICS_INTERVAL_SECONDS * 1_000),
                ),
                ratio: ratio.unwrap_or(default_ratio),
            }
        });
        Environment { settings, disabled: false, ignored: variables.ignored }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &str) -> Environment {
        let all: HashMap<_, _> = variables.split(' ').filter_map(|one| one.split_once('=')).collect();
        Environment::read(&|name| all.get(name.strip_prefix("OTEL_")?).map(|value| (*value).to_owned()), 0.25)
    }

    #[test]
    fn empty_is_unset_and_what_can_not_be_used_is_ignored() {
        for (ratio, interval, expected) in [
            ("0.5", "2000", (0.5, 2, 0)),
            ("", "", (0.25, 15, 0)),
            ("endpoint=http://j,pollingIntervalMs=5", "0", (0.25, 15, 2)),
        ] {
            let read = read(&format!(
                "EXPORTER_OTLP_ENDPOINT=http://c:4318/ TRACES_SAMPLER_ARG={ratio} METRIC_EXPORT_INTERVAL={interval}"
            ));
            let settings = read.settings.unwrap();
            assert_eq!((settings.ratio, settings.metrics_interval.as_secs(), read.ignored.len()), expected);
            assert_eq!(settings.url("traces"), "http://c:4318/v1/traces");
        }
        for endpoint in
            ["c:4317", "grpc://c:4317", "unix:///run/otel", "http://c:4317 EXPORTER_OTLP_PROTOCOL=grpc"]
        {
            let read = read(&format!("EXPORTER_OTLP_ENDPOINT={endpoint}"));
            assert!(read.settings.is_none() && read.ignored[0].0 == ENDPOINT_VARIABLE, "{endpoint}");
        }
    }

    #[test]
    fn another_protocol_is_reported_and_http_is_used() {
        for (protocol, reports) in
            [("PROTOCOL=grpc", 1), ("LOGS_PROTOCOL=http/json", 1), ("PROTOCOL=http/protobuf", 0)]
        {
            let read = read(&format!("EXPORTER_OTLP_ENDPOINT=http://c:443 EXPORTER_OTLP_{protocol}"));
            assert!(read.settings.is_some() && read.ignored.len() == reports, "{protocol}: {read:?}");
        }
    }

    #[test]
    fn each_signal_has_its_own_endpoint_and_switch() {
        let traces = read("EXPORTER_OTLP_TRACES_ENDPOINT=http://t/spans").settings.unwrap();
        assert_eq!(
            (&*traces.url("traces"), traces.signals),
            ("http://t/spans", Signals::parse("traces").unwrap())
        );
        assert!(!read("EXPORTER_OTLP_ENDPOINT=http://c LOGS_EXPORTER=none").settings.unwrap().signals.logs);
        assert!(read("EXPORTER_OTLP_ENDPOINT=http://c SDK_DISABLED=TRUE").settings.is_none());
    }
}
