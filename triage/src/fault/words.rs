//! Sentences and times as people write them.

/// A phrase with a capital. The name of a node, a key or a file at its beginning keeps its spelling.
pub fn capitalized(phrase: &str, names: &[String]) -> String {
    let first_word = phrase.split(' ').next().unwrap_or_default().trim_end_matches([':', ',']);
    let is_ordinary = first_word.bytes().all(|letter| letter.is_ascii_lowercase());
    let is_name = names.iter().any(|name| name == first_word);

    if is_ordinary && !is_name { program::capital(phrase) } else { phrase.to_owned() }
}

/// A phrase that ends with one full stop.
pub fn with_full_stop(phrase: &str) -> String {
    format!("{}.", phrase.trim_end_matches(['.', ' ']))
}

/// The time of day, such as "02:10 UTC".
pub fn time_of_day(at: jiff::Timestamp) -> String {
    at.strftime("%H:%M UTC").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_spelling_at_the_start_of_a_sentence() {
        let names = ["alpha".to_owned()];
        let said =
            ["alpha: no answer", "node-2 is down", "its disk is full"].map(|it| capitalized(it, &names));
        assert_eq!(said, ["alpha: no answer", "node-2 is down", "Its disk is full"]);
    }
}
