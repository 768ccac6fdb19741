//! Breaks text into lines that fit a terminal. Text for a pipe or a file is never broken.
//!
//! Invariant: what a user copies still works. A word is never split, even if it is wider than the terminal, and a command
//! is broken only where a shell allows it, with a backslash. A *command* is text in backticks, or the rest of a line that
//! begins with one of `PROGRAMS`, or has one after a colon.

use api::name::without_escapes;
use std::io::IsTerminal;
use std::os::fd::AsFd;
use unicode_width::UnicodeWidthStr;

/// The programs whose command lines are printed without backticks.
const PROGRAMS: [&str; 5] = ["holdfast", "sudo", "kubectl", "systemctl", "export"];
/// The labels that only one space separates from their text. Any other label is followed by at least two.
const SHORT_LABELS: [&str; 3] = ["- ", "do: ", "If needed "];
/// The most columns of a label, with the spaces after it.
const MAX_LABEL_COLUMNS: usize = 18;
/// How far the further lines of a text without a label are indented.
const HANGING_COLUMNS: usize = 2;
/// The end of a line on which a command does not end.
const CONTINUED: &str = " \\";

/// The width of the terminal that `stream` writes to, which `COLUMNS` overrides. None if it is no terminal, or has no size.
pub fn columns_of(stream: impl AsFd + IsTerminal) -> Option<usize> {
    if !stream.is_terminal() {
        return None;
    }

    let of_variable = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok());
    let of_terminal = rustix::termios::tcgetwinsize(stream).ok().map(|size| usize::from(size.ws_col));
    of_variable.into_iter().chain(of_terminal).find(|columns| *columns > 0)
}

/// The number of columns that a line takes. Colours take none.
pub fn width(line: &str) -> usize {
    without_escapes(line).width()
}

/// Breaks the lines of `text` that are wider than `columns`, if there is such a limit.
pub fn fitted(text: &str, columns: Option<usize>) -> String {
    let Some(columns) = columns else { return text.to_owned() };
    let fit = |line: &str| if width(line) <= columns { line.to_owned() } else { broken(line, columns) };
    Vec::from_iter(text.split('\n').map(fit)).join("\n")
}

/// A part of a line that is not broken.
struct Word {
    /// The number of spaces before it.
    gap: usize,
    text: String,
    /// Whether it belongs to the same command as the word before it.
    continues_command: bool,
}

/// Breaks one line. The further lines begin below the text that follows the line's label.
fn broken(line: &str, columns: usize) -> String {
    let indent = hanging_indent(&without_escapes(line)).min(columns / 2);
    let words = words(line);

    let mut text = String::new();
    let mut used = 0;
    for (index, word) in words.iter().enumerate() {
        // A command that fits on a line of its own is kept in one piece. In a longer one, each word leaves room for a
        // backslash after it.
        let rest = words[index + 1..].iter().take_while(|next| next.continues_command);
        let rest_width: usize = rest.map(|next| next.gap + width(&next.text)).sum();
        let own_width = width(&word.text);
        let stays_whole = !word.continues_command && indent + own_width + rest_width <= columns;
        let needed = own_width + if stays_whole { rest_width } else { rest_width.min(CONTINUED.len()) };

        let is_at_start = index == 0 || used + word.gap <= indent;
        let gap = if is_at_start || used + word.gap + needed <= columns {
            word.gap
        } else {
            if word.continues_command {
                text.push_str(CONTINUED);
            }
            text.push('\n');
            used = 0;
            indent.min(columns.saturating_sub(needed))
        };
        text.push_str(&" ".repeat(gap));
        text.push_str(&word.text);
        used += gap + own_width;
    }
    text
}

/// The column at which the further lines of `line` begin.
fn hanging_indent(line: &str) -> usize {
    let text = line.trim_start_matches(' ');
    let margin = line.len() - text.len();

    if let Some(label) = SHORT_LABELS.iter().find(|label| text.starts_with(**label)) {
        return margin + label.len();
    }
    if let Some((_, after_label)) = text.split_once("  ") {
        let label_columns = text.width().saturating_sub(after_label.trim_start_matches(' ').width());
        if label_columns <= MAX_LABEL_COLUMNS {
            return margin + label_columns;
        }
    }
    margin + HANGING_COLUMNS
}

/// Splits a line at its spaces, except at those that a command has in quotes.
fn words(line: &str) -> Vec<Word> {
    let mut words: Vec<Word> = Vec::new();
    let mut gap = 0;
    let mut is_in_backticks = false;
    let mut is_in_bare_command = false;
    let mut open_quote = None;

    for (index, piece) in line.split(' ').enumerate() {
        gap += usize::from(index > 0);
        if piece.is_empty() {
            continue;
        }

        let continues_command = is_in_backticks || is_in_bare_command;
        let may_begin_command = words.last().is_none_or(|last| last.text.ends_with(':'));
        is_in_bare_command |= may_begin_command && !is_in_backticks && PROGRAMS.contains(&piece);

        match words.last_mut() {
            Some(last) if open_quote.is_some() => last.text += &format!("{}{piece}", " ".repeat(gap)),
            _ => words.push(Word { gap, text: piece.to_owned(), continues_command }),
        }
        gap = 0;

        let mut characters = piece.chars();
        while let Some(character) = characters.next() {
            let is_in_command = is_in_backticks || is_in_bare_command;
            match (character, open_quote) {
                ('`', _) if !is_in_bare_command => {
                    is_in_backticks = !is_in_backticks;
                    open_quote = None;
                }
                ('\\', None | Some('"')) if is_in_command => _ = characters.next(),
                ('\'' | '"', None) if is_in_command => open_quote = Some(character),
                (_, Some(quote)) if quote == character => open_quote = None,
                _ => {}
            }
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn further_lines_begin_below_the_text_of_a_label() {
        let line = "\x1b[1mImpact\x1b[0m    No task is accepted, and none is given out.";
        assert_eq!(
            fitted(line, Some(32)),
            "\x1b[1mImpact\x1b[0m    No task is accepted,\n          and none is given out."
        );
        assert_eq!(fitted(line, None), line);
    }

    #[test]
    fn a_command_stays_in_one_piece_if_it_can() {
        let line = "If the pause is over, run `holdfast repair resume` there.";
        assert_eq!(fitted(line, Some(40)), "If the pause is over, run\n  `holdfast repair resume` there.");
    }

    #[test]
    fn a_long_command_is_broken_as_a_shell_allows() {
        let line = "Next: holdfast site apply 'my own site' --dry-run";
        assert_eq!(fitted(line, Some(32)), "Next: holdfast site apply \\\n  'my own site' --dry-run");
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 200, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn every_line_fits_and_no_word_is_lost(line in "([a-z节`:-]{1,7} {1,3}){1,40}", columns in 40_usize..100) {
            let text = fitted(&line, Some(columns));

            prop_assert!(text.lines().all(|line| width(line) <= columns), "{}", text);
            let kept = text.split_whitespace().filter(|word| *word != "\\");
            prop_assert!(kept.eq(line.split_whitespace()), "{}", text);
        }
    }
}
