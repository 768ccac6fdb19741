//! PURE. The same rules, routes and scrape config in a world where everything happens faster.
//!
//! Every duration that they name is divided by the speed: how long an alert waits, how far a query looks back, how long
//! a group gathers. Other figures stay.

/// Milliseconds of each unit.
const UNITS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];
/// Seconds that queries calculate with: an hour and a day.
const SECONDS: [&str; 2] = ["3600", "86400"];

/// A file of Prometheus or Alertmanager with its durations divided by `speed`.
pub fn hurried(text: &str, speed: u64) -> String {
    let mut hurried = String::with_capacity(text.len());
    for (at, line) in text.lines().enumerate() {
        if at > 0 {
            hurried.push('\n');
        }
        match line.trim_start().starts_with('#') {
            true => hurried.push_str(line),
            false => words(line).for_each(|word| hurried.push_str(&word_at(word, speed))),
        }
    }
    hurried.push('\n');
    hurried
}

/// Pieces that are wholly words (letters, digits, `_`, `.`) or wholly something else.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.');
    let mut rest = line;
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let end = rest.find(|c: char| is_word(c) != is_word(first)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        rest = after;
        Some(word)
    })
}

fn word_at(word: &str, speed: u64) -> String {
    let digits = word.len() - word.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = word.split_at(digits);
    let Ok(number) = number.parse::<u64>() else { return word.to_owned() };
    match UNITS.iter().find(|(name, _)| *name == unit) {
        Some((_, ms)) => format!("{}ms", (number * ms / speed).max(1)),
        None if SECONDS.contains(&word) => (number / speed).to_string(),
        None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_divided_and_nothing_else_is() {
        for (shipped, faster) in [
            ("        for: 30s", "        for: 1500ms"),
            (
                "avg_over_time(x:ratio_rate5m[5m]) < 0.5 offset 1h",
                "avg_over_time(x:ratio_rate5m[15000ms]) < 0.5 offset 180000ms",
            ),
            (
                "predict_linear(x[1h], 4 * 3600) / 86400 < 14.4",
                "predict_linear(x[180000ms], 4 * 180) / 4320 < 14.4",
            ),
            ("# for 2m", "# for 2m"),
            (
                "le=\"0.25\", code=~\"5..\", printf \"%.2f\" 127.0.0.1:8070",
                "le=\"0.25\", code=~\"5..\", printf \"%.2f\" 127.0.0.1:8070",
            ),
        ] {
            assert_eq!(hurried(shipped, 20), format!("{faster}\n"));
        }
    }
}
