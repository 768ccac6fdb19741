//! PURE. Shortens the label values of `GET /metrics?max_label_bytes=N`.
//!
//! A Prometheus with `label_value_length_limit` discards a whole scrape for one long value. The texts of incidents are
//! labels, so it would lose the monitor just when an incident opens.

use std::collections::HashSet;

const PARAMETER: &str = "max_label_bytes";
/// Below this, the names of nodes and the values that rules select by would be cut.
const MIN_LIMIT_BYTES: usize = 64;
const ELLIPSIS: &str = "…";

/// Applies the limit in a request's `query`, if it has one, to Prometheus text. Fails if the limit is invalid.
pub fn apply(query: Option<&str>, text: String) -> Result<String, String> {
    let mut pairs = query.unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let Some((_, limit)) = pairs.find(|(name, _)| *name == PARAMETER) else { return Ok(text) };

    match limit.parse() {
        Ok(limit_bytes @ MIN_LIMIT_BYTES..) => Ok(shorten_samples(&text, limit_bytes)),
        _ => Err(format!("`{PARAMETER}` must be a whole number of at least {MIN_LIMIT_BYTES}")),
    }
}

/// Of the series that differ only in what was cut off, the first is kept.
fn shorten_samples(text: &str, limit_bytes: usize) -> String {
    let mut out = String::with_capacity(text.len());
    let mut written = HashSet::new();
    for line in text.lines() {
        match line.rsplit_once(' ') {
            Some((series, value)) if !line.starts_with('#') => {
                let series = shorten_series(series, limit_bytes);
                if written.insert(series.clone()) {
                    out.extend([&series, " ", value, "\n"]);
                }
            }
            _ => out.extend([line, "\n"]),
        }
    }
    out
}

fn shorten_series(series: &str, limit_bytes: usize) -> String {
    let mut out = String::with_capacity(series.len());
    let mut rest = series;
    while let Some((before, quoted)) = rest.split_once('"') {
        let (value, after) = quoted.split_at(closing_quote(quoted));
        out.extend([before, "\"", &shorten_value(value, limit_bytes), "\""]);
        rest = after.strip_prefix('"').unwrap_or(after);
    }
    out + rest
}

/// The position of the first quote that is not escaped.
fn closing_quote(text: &str) -> usize {
    let mut is_escaped = false;
    for (position, byte) in text.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            return position;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

/// Cuts an escaped value after a whole word. A command in backticks is dropped whole, because half of it may do harm.
fn shorten_value(value: &str, limit_bytes: usize) -> String {
    if value.len() <= limit_bytes {
        return value.to_owned();
    }

    let mut kept = &value[..value.floor_char_boundary(limit_bytes - ELLIPSIS.len())];
    if let Some(space) = kept.rfind(' ') {
        kept = &kept[..=space];
    }
    if kept.matches('`').count() % 2 == 1 {
        kept = &kept[..kept.rfind('`').unwrap_or_default()];
    }
    format!("{}{ELLIPSIS}", kept.trim_end_matches('\\'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn limited(text: &str) -> String {
        apply(Some("a=b&max_label_bytes=64"), text.to_owned()).unwrap()
    }

    #[test]
    fn a_long_text_loses_whole_words_and_whole_commands() {
        let advice = "Check the disk first. Then run `holdfast repair rebuild node-2 --from node-1`.";
        let text = format!("# HELP a {advice}\na{{node=\"n\",step=\"{advice}\"}} 1\nb 2\n");
        let expected =
            format!("# HELP a {advice}\na{{node=\"n\",step=\"Check the disk first. Then run …\"}} 1\nb 2\n");
        assert_eq!(limited(&text), expected);
        assert_eq!(apply(None, text.clone()), Ok(text));
    }

    #[test]
    fn no_series_is_written_twice() {
        let long = "w".repeat(70);
        assert_eq!(
            limited(&format!("a{{worker=\"{long}1\"}} 1\na{{worker=\"{long}2\"}} 2\n")).lines().count(),
            1
        );
    }

    #[test]
    fn a_limit_that_would_cut_names_is_refused() {
        for limit in ["63", "", "-1", "many"] {
            assert!(apply(Some(&format!("max_label_bytes={limit}")), String::new()).is_err(), "{limit}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_value_stays_one_label_within_the_limit(value in "[a `\"\\\\é\n}]{0,120}") {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let line = limited(&format!("a{{text=\"{escaped}\",node=\"n\"}} 1\n"));

            let quoted = line.strip_prefix("a{text=\"").unwrap();
            let (kept, rest) = quoted.split_at(closing_quote(quoted));
            prop_assert_eq!(rest, "\",node=\"n\"} 1\n");
            prop_assert!(kept.len() <= 64 && escaped.starts_with(kept.trim_end_matches(ELLIPSIS)));
        }
    }
}
