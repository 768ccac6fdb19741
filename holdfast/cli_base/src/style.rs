//! Colours the output. A [`Tone`] says what a piece of text means, and a [`Palette`] says whether a stream gets colour.
//!
//! Invariant: colour adds nothing but escape sequences. Without them, a terminal gets the same text as a pipe.

use crate::print;
use std::io::IsTerminal;

/// The words with which a remark may begin, and their tones.
const LABELS: [(&str, Tone); 3] = [("error:", Tone::Bad), ("warning:", Tone::Warn), ("note:", Tone::Strong)];

/// What a piece of text means to its reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Plain,
    /// A heading or a label.
    Strong,
    Good,
    /// Something that needs attention, or whose state is not known.
    Warn,
    Bad,
}

impl Tone {
    /// Returns the tone of an incident with this severity.
    pub fn of_severity(severity: triage::Severity) -> Tone {
        match severity {
            triage::Severity::Critical => Tone::Bad,
            triage::Severity::Warning => Tone::Warn,
            triage::Severity::Info => Tone::Strong,
        }
    }

    /// Returns the parameters of the tone's escape sequence. Only basic colours are used, because they follow the
    /// terminal's theme, light or dark.
    fn parameters(self) -> Option<&'static str> {
        match self {
            Tone::Plain => None,
            Tone::Strong => Some("1"),
            Tone::Good => Some("32"),
            Tone::Warn => Some("33"),
            Tone::Bad => Some("1;31"),
        }
    }

    /// Styles a table's cell. The table adds the escape sequences itself, because it has to measure the bare text.
    fn apply_to(self, cell: comfy_table::Cell) -> comfy_table::Cell {
        use comfy_table::{Attribute, Color};
        match self {
            Tone::Plain => cell,
            Tone::Strong => cell.add_attribute(Attribute::Bold),
            Tone::Good => cell.fg(Color::DarkGreen),
            Tone::Warn => cell.fg(Color::DarkYellow),
            Tone::Bad => cell.fg(Color::DarkRed).add_attribute(Attribute::Bold),
        }
    }
}

/// Whether the text for one stream is coloured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Palette {
    Plain,
    Colour,
}

impl Palette {
    pub fn of_stdout() -> Palette {
        Palette::choose(std::io::stdout().is_terminal(), |name| std::env::var(name).ok())
    }

    pub fn of_stderr() -> Palette {
        Palette::choose(std::io::stderr().is_terminal(), |name| std::env::var(name).ok())
    }

    /// Decides whether a stream gets colour. `NO_COLOR` overrides `CLICOLOR_FORCE`, which overrides the kind of stream.
    /// An empty variable counts as unset.
    fn choose(is_terminal: bool, lookup: impl Fn(&str) -> Option<String>) -> Palette {
        let variable = |name: &str| lookup(name).filter(|value| !value.is_empty());
        if variable("NO_COLOR").is_some() {
            return Palette::Plain;
        }

        let is_forced = variable("CLICOLOR_FORCE").is_some_and(|value| value != "0");
        let is_declined = variable("CLICOLOR").is_some_and(|value| value == "0");
        let is_capable = is_terminal && variable("TERM").is_some_and(|name| name != "dumb");
        if is_forced || (is_capable && !is_declined) { Palette::Colour } else { Palette::Plain }
    }

    /// Returns the text in this tone. Its own control characters are escaped, so the text may be untrusted.
    pub fn paint(self, tone: Tone, text: &str) -> String {
        let text = print::visible(text);
        match (self, tone.parameters()) {
            (Palette::Colour, Some(parameters)) if !text.is_empty() => {
                format!("\x1b[{parameters}m{text}\x1b[0m")
            }
            _ => text,
        }
    }

    /// Returns a table's cell in this tone. As for [`Palette::paint`], the text may be untrusted.
    pub fn cell(self, tone: Tone, text: &str) -> comfy_table::Cell {
        let cell = comfy_table::Cell::new(print::visible(text));
        if self == Palette::Colour { tone.apply_to(cell) } else { cell }
    }

    /// Colours the label of a line such as `warning: …`, and leaves the rest as it is.
    pub fn labelled(self, line: &str) -> String {
        for (label, tone) in LABELS {
            if let Some(rest) = line.strip_prefix(label) {
                return self.paint(tone, label) + rest;
            }
        }
        line.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_colour_unless_a_variable_says_otherwise() {
        for (is_terminal, variables, expected) in [
            (true, "TERM=xterm", Palette::Colour),
            (true, "TERM=xterm NO_COLOR=", Palette::Colour),
            (true, "TERM=xterm NO_COLOR=1", Palette::Plain),
            (true, "TERM=xterm CLICOLOR=0", Palette::Plain),
            (true, "TERM=dumb", Palette::Plain),
            (true, "", Palette::Plain),
            (false, "TERM=xterm", Palette::Plain),
            (false, "CLICOLOR_FORCE=1", Palette::Colour),
            (false, "CLICOLOR_FORCE=0", Palette::Plain),
            (false, "CLICOLOR_FORCE=1 NO_COLOR=1", Palette::Plain),
        ] {
            let lookup = |name: &str| {
                let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
                pairs.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
            };
            assert_eq!(Palette::choose(is_terminal, lookup), expected, "{variables}");
        }
    }

    #[test]
    fn painted_text_brings_no_escapes_of_its_own() {
        assert_eq!(Palette::Colour.paint(Tone::Good, "a\x1b[31mb\x08"), "\x1b[32mab\\u{8}\x1b[0m");
        assert_eq!(Palette::Plain.paint(Tone::Good, "a\x1b[31mb"), "ab");
    }

    #[test]
    fn only_a_label_at_the_start_is_coloured() {
        assert_eq!(Palette::Colour.labelled("warning: a"), "\x1b[33mwarning:\x1b[0m a");
        assert_eq!(Palette::Colour.labelled("a warning: b"), "a warning: b");
        assert_eq!(Palette::Plain.labelled("warning: a"), "warning: a");
    }
}
