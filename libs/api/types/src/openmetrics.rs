//! PURE. Serves `GET /metrics` in the format that the client asks for: Prometheus text or OpenMetrics 1.0.
//!
//! The Prometheus library writes only Prometheus text, so this module converts that text. OpenMetrics has the same
//! samples, and differs in three ways. A counter's family is named without `_total`, quotes in a help text are escaped,
//! and the last line `# EOF` shows that nothing was cut off.
//!
//! Labels stay as they are, so that a series has the same name in both formats. That includes the bounds of buckets:
//! `le="1"` stays, although OpenMetrics prefers `1.0`.

/// Content type of Prometheus text.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Content type of OpenMetrics.
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns the content type and the body for a client that sent this `Accept` header. `text` is Prometheus text.
pub fn answer(accept: Option<&str>, text: String) -> (&'static str, String) {
    match accept {
        Some(accept) if prefers_openmetrics(accept) => (OPENMETRICS, from_text(&text)),
        _ => (TEXT, text),
    }
}

/// Like [`answer`], for a request whose `query` may limit the length of labels. Fails if that limit is invalid.
pub fn answer_scrape(
    accept: Option<&str>,
    query: Option<&str>,
    text: String,
) -> Result<(&'static str, String), String> {
    Ok(answer(accept, crate::label_limit::apply(query, text)?))
}

/// Whether the `Accept` header accepts OpenMetrics 1.0.0, with at least the quality that it gives to plain text.
fn prefers_openmetrics(accept: &str) -> bool {
    let mut openmetrics_quality = 0.0f64;
    let mut text_quality = 0.0f64;
    for range in accept.split(',') {
        // Each range is a media type, followed by parameters such as `;version=1.0.0;q=0.5`.
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default().to_ascii_lowercase();
        let mut quality = 1.0;
        let mut version = None;
        for (key, value) in parts.filter_map(|part| part.split_once('=')) {
            match key.trim().to_ascii_lowercase().as_str() {
                "q" => quality = value.trim().parse().unwrap_or(0.0),
                "version" => version = Some(value.trim().trim_matches('"')),
                _ => {}
            }
        }

        match media_type.as_str() {
            "application/openmetrics-text" if version.is_none_or(|v| v == "1.0.0") => {
                openmetrics_quality = openmetrics_quality.max(quality);
            }
            "text/plain" | "text/*" | "*/*" => text_quality = text_quality.max(quality),
            _ => {}
        }
    }

    openmetrics_quality > 0.0 && openmetrics_quality >= text_quality
}

/// Converts Prometheus text to OpenMetrics.
fn from_text(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 256);
    // A family's `# HELP` line comes before its `# TYPE` line, but the family's name depends on the type. So the metric's
    // name and its help text wait here until the type is known.
    let mut pending_help: Option<(&str, &str)> = None;

    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            pending_help = Some(rest.split_once(' ').unwrap_or((rest, "")));
        } else if let Some(rest) = line.strip_prefix("# TYPE ")
            && let Some((name, kind)) = rest.split_once(' ')
        {
            let (family, kind) = family_and_kind(name, kind);
            if let Some((described_name, help)) = pending_help.take()
                && described_name == name
            {
                let escaped_help = help.replace('"', "\\\"");
                out.extend(["# HELP ", family, " ", escaped_help.as_str(), "\n"]);
            }
            out.extend(["# TYPE ", family, " ", kind, "\n"]);
        } else if !line.is_empty() && !line.starts_with('#') {
            out.extend([line, "\n"]);
        }
    }

    out.push_str("# EOF\n");
    out
}

/// Returns the family name and the type that OpenMetrics uses for a Prometheus metric with this name and type.
fn family_and_kind<'a>(name: &'a str, kind: &'a str) -> (&'a str, &'a str) {
    match (kind, name.strip_suffix("_total")) {
        ("counter", Some(family)) => (family, "counter"),
        // In OpenMetrics, the samples of a counter must end in `_total`. Any other counter loses its type.
        ("counter", None) | ("untyped", _) => (name, "unknown"),
        (kind, _) => (name, kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_what_is_not_asked_for_otherwise() {
        let body = |accept| answer(accept, "a 1\n".into());
        for accept in [
            None,
            Some("*/*"),
            Some("text/plain"),
            Some("application/json"),
            Some("text/plain, application/openmetrics-text;q=0.5"),
            Some("application/openmetrics-text;version=0.0.1"),
            Some("application/openmetrics-text;q=0"),
            Some(";;q=,"),
        ] {
            assert_eq!(body(accept), (TEXT, "a 1\n".to_owned()), "{accept:?}");
        }
        for accept in [
            "application/openmetrics-text",
            "Application/OpenMetrics-Text; Version=1.0.0",
            // As Prometheus asks.
            "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
        ] {
            assert_eq!(body(Some(accept)), (OPENMETRICS, "a 1\n# EOF\n".to_owned()), "{accept}");
        }
    }

    #[test]
    fn families_get_the_names_and_types_of_openmetrics_and_samples_stay() {
        let text = r#"# HELP a_total Says "a" and \\n.
# TYPE a_total counter
a_total{of="x y",le="1"} 3
# HELP odd A counter by another name.
# TYPE odd counter
odd 1
# TYPE b_seconds histogram
b_seconds_bucket{le="+Inf"} 2
b_seconds_sum 0.5
b_seconds_count 2
# HELP c
# TYPE c untyped
c NaN
"#;
        let expected = r#"# HELP a Says \"a\" and \\n.
# TYPE a counter
a_total{of="x y",le="1"} 3
# HELP odd A counter by another name.
# TYPE odd unknown
odd 1
# TYPE b_seconds histogram
b_seconds_bucket{le="+Inf"} 2
b_seconds_sum 0.5
b_seconds_count 2
# HELP c 
# TYPE c unknown
c NaN
# EOF
"#;
        assert_eq!(from_text(text), expected);
    }

    /// OpenMetrics takes `x` and `x_total` for one family.
    #[test]
    fn no_two_declared_metrics_become_one_family() {
        let mut families = std::collections::BTreeMap::new();
        for metric in crate::metrics::ALL {
            let name = metric.prometheus_name();
            let family = name.strip_suffix("_total").unwrap_or(&name).to_owned();
            assert_eq!(families.insert(family, name.clone()).filter(|other| *other != name), None);
        }
    }
}
