//! PURE. Alertmanager's routes in a world where everything happens faster.
//!
//! Every duration that they name is divided by the speed, such as how long a group gathers. Other figures stay.

/// Milliseconds of each unit.
const UNITS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];

/// A config file with its durations divided by `speed`.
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
        None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_divided_and_nothing_else_is() {
        for (shipped, faster) in [
            ("  group_wait: 30s", "  group_wait: 1500ms"),
            ("  repeat_interval: 1h", "  repeat_interval: 180000ms"),
            ("# for 2m", "# for 2m"),
            ("url: http://127.0.0.1:8070", "url: http://127.0.0.1:8070"),
        ] {
            assert_eq!(hurried(shipped, 20), format!("{faster}\n"));
        }
    }
}
