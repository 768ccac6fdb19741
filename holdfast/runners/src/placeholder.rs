//! PURE. Checks a placeholder's position in a shell command.

/// Whether the shell reads every `placeholder` in `line` outside of quotes, comments and here-documents. Only there does
/// `"$@"` in its place become one argument for each test.
pub fn is_bare(line: &str, placeholder: &str) -> bool {
    // The closing character of each open quote, parenthesis or comment, the innermost last. A newline closes a comment.
    let mut open: Vec<char> = Vec::new();
    let mut is_escaped = false;
    let mut previous = ' ';
    // The word that ends the here-document which begins on the next line.
    let mut delimiter = None;
    // The offset at which the body of the latest here-document ends.
    let mut document_end = 0;

    for (at, c) in line.char_indices() {
        let rest = &line[at..];
        let within = open.last().copied();
        let is_literal = is_escaped || at < document_end;
        if rest.starts_with(placeholder) && (is_literal || matches!(within, Some('\'' | '"' | '\n'))) {
            return false;
        }

        is_escaped = false;
        match (within, c) {
            // An escaped character, or one in a here-document, has no special meaning.
            _ if is_literal => {}
            (Some(end), _) if end == c => drop(open.pop()),
            // Nothing opens inside single quotes or a comment.
            (Some('\'' | '\n'), _) => {}
            (_, '\\') => is_escaped = true,
            (_, '`') => open.push(c),
            (_, '(') if previous == '$' || within != Some('"') => open.push(')'),
            // Inside double quotes, only the three cases above are special.
            (Some('"'), _) => {}
            (_, '\'' | '"') => open.push(c),
            (_, '#') if previous.is_whitespace() || previous == ';' => open.push('\n'),
            // `<<WORD` announces a here-document, whose body begins after the next newline.
            (_, '<') if previous == '<' => {
                delimiter =
                    rest.split(|c: char| !c.is_alphanumeric() && c != '_').find(|word| !word.is_empty());
            }
            (_, '\n') => {
                if let Some(word) = delimiter.take() {
                    let body = rest.split_inclusive('\n').take_while(|line| line.trim() != word);
                    document_end = at + body.map(str::len).sum::<usize>();
                }
            }
            _ => {}
        }
        previous = if is_literal { '\\' } else { c };
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_a_place_that_the_shell_expands_is_bare() {
        for line in
            ["sh -c '@'", "sh -c \"x @\"", r"x \@", "x # @", "x @ '@'", "sh <<E\n@\nE", r#"x "\$(@)""#]
        {
            assert!(!is_bare(line, "@"), "{line}");
        }
        for line in
            ["'a' @", r"it\'s @", r#"x "$(printf '%s|' @)""#, "# it's\nx @", "cat <<E\n'\nE\nx @", "x $# @"]
        {
            assert!(is_bare(line, "@"), "{line}");
        }
    }

    proptest! {
        #![proptest_config(crate::seeded(256))]

        #[test]
        fn nothing_but_a_quote_ends_single_quotes(text in "[aé \"\\\\$()`#<\n]{0,20}") {
            let (inside, after) = (format!("x '{text}@'"), format!("x '{text}' @"));
            prop_assert!(!is_bare(&inside, "@") && is_bare(&after, "@"));
        }
    }
}
