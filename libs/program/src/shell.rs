//! PURE. Puts names and paths into shell commands.

/// `text` as one word of a POSIX shell.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "_@%+:,./-".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// How a shell reads the next character of a command.
#[derive(Debug, Clone, Copy)]
pub enum Quoting {
    /// Outside of quotes.
    Nothing,
    /// Between single quotes.
    Single,
    /// Between double quotes.
    Double,
    /// After a backslash.
    Escaped,
}

/// How a shell reads what follows this beginning of a command.
pub fn quoting_after(text: &str) -> Quoting {
    let mut within = Quoting::Nothing;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        within = match (c, within) {
            // A backslash takes the next character with it, if there is one.
            ('\\', Quoting::Nothing | Quoting::Double) => chars.next().map_or(Quoting::Escaped, |_| within),
            ('\'', Quoting::Nothing) => Quoting::Single,
            ('"', Quoting::Nothing) => Quoting::Double,
            ('\'', Quoting::Single) | ('"', Quoting::Double) => Quoting::Nothing,
            _ => within,
        };
    }
    within
}

/// The shell command with `text` in place of each `placeholder`, which may stand inside quotes.
pub fn fill(command: &str, placeholder: &str, text: &str) -> String {
    let word = shell_word(text);
    let mut parts = command.split(placeholder);
    let needs_quotes = word != text;
    let first = parts.next().unwrap_or_default().to_owned();
    // A word that brings its own quotes can't stand inside others, so close those before it and reopen them after it.
    parts.fold(first, |before, part| match quoting_after(&before) {
        Quoting::Single if needs_quotes => format!("{before}'{word}'{part}"),
        Quoting::Double if needs_quotes => format!("{before}\"{word}\"{part}"),
        _ => format!("{before}{word}{part}"),
    })
}

/// A node's `host:port` as the argument of a command, with `https://` if the node serves TLS.
pub fn address_word(address: &str, uses_tls: bool) -> String {
    shell_word(&format!("{}{address}", if uses_tls { "https://" } else { "" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_words_stay_readable() {
        for plain in ["tests/test_a.py::test_b", "node+2", "nöde-1"] {
            assert_eq!(shell_word(plain), plain);
        }
        assert_eq!(shell_word("test_a.py::test_b[1-x y]"), "'test_a.py::test_b[1-x y]'");
        assert_eq!(shell_word("it's"), r"'it'\''s'");
        assert_eq!(shell_word(""), "''");
        assert_eq!(shell_word("A=1"), "'A=1'", "would be an assignment at the start of a command");
    }

    #[test]
    fn a_placeholder_is_filled_with_its_text_in_any_quotes() {
        for text in ["plain", "a b", r#"it's "$x" `y` \"#] {
            let script = fill(r#"printf '%s\n' x{} 'x{}' "x{}""#, "{}", text);
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("x{text}\n").repeat(3), "{script}");
        }
    }
}
