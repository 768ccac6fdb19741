//! Searches the manual. A *section* is a heading with the text up to the next heading.

use super::markdown::{OPTIONS, reserve_id, text_until};
use super::{Manual, PATH};
use pulldown_cmark::{Event, Parser, Tag, TagEnd};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The most words of a search that are looked for.
const MAX_WORDS: usize = 8;
/// Words of a question that say nothing about its topic.
const FILLERS: [&str; 14] =
    ["a", "an", "the", "to", "of", "i", "my", "do", "is", "in", "how", "what", "which", "why"];
/// How much of a section's text an excerpt has before the match, and from the match on.
const BYTES_BEFORE: usize = 60;
const BYTES_AFTER: usize = 160;

/// A section that matches a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hit {
    /// The title of the section's page.
    pub page: String,
    pub heading: String,
    pub href: String,
    /// The text around the first match.
    pub excerpt: String,
}

#[derive(Debug, Default)]
struct Section {
    page: String,
    heading: String,
    href: String,
    /// The text without markup, on one line.
    text: String,
    /// `text` with its ASCII letters in lower case, so that both have the same offsets.
    lower_text: String,
}

/// The manual's text, prepared for searching.
#[derive(Debug)]
pub struct Index {
    sections: Vec<Section>,
}

impl Index {
    pub fn of(manual: &Manual) -> Index {
        Index { sections: manual.pages.iter().flat_map(|(name, text)| sections_of(name, text)).collect() }
    }

    /// The best `limit` sections that have all words of `text`, in upper or lower case.
    pub fn search(&self, text: &str, limit: usize) -> Vec<Hit> {
        let lower = text.to_ascii_lowercase();
        let phrase = lower.trim_end_matches('?');
        let meaningful = phrase.split_whitespace().filter(|word| !FILLERS.contains(word));
        let words = Vec::from_iter(meaningful.map(singular).take(MAX_WORDS));
        if words.is_empty() {
            return Vec::new();
        }

        // Of two sections that match equally well, the shorter one is more to the point.
        let scored =
            self.sections.iter().filter_map(|section| Some((section.score(phrase, &words)?, section)));
        let mut found = Vec::from_iter(scored);
        found.sort_by_key(|(score, section)| (Reverse(*score), section.text.len()));

        let hit = |(_, section): (usize, &Section)| Hit {
            page: section.page.clone(),
            heading: section.heading.clone(),
            href: section.href.clone(),
            excerpt: section.excerpt(phrase, &words),
        };
        found.into_iter().take(limit).map(hit).collect()
    }
}

/// Drops the "s" of what may be a plural. Words match as parts of longer ones, so the plural is still found.
fn singular(word: &str) -> &str {
    word.strip_suffix('s').filter(|stem| stem.len() > 3).unwrap_or(word)
}

impl Section {
    /// How well the section matches. `None` if it lacks one of the words.
    fn score(&self, phrase: &str, words: &[&str]) -> Option<usize> {
        const IN_HEADING: usize = 10;
        const IN_PAGE_TITLE: usize = 3;
        const MOST_FOR_REPEATS: usize = 4;

        let heading = self.heading.to_ascii_lowercase();
        let page = self.page.to_ascii_lowercase();
        let mut score = 0;
        for word in words {
            let in_heading = if heading.contains(word) { IN_HEADING } else { 0 };
            let in_text = self.lower_text.matches(word).take(MOST_FOR_REPEATS).count();
            let in_page_title = if page.contains(word) { IN_PAGE_TITLE } else { 0 };
            if in_heading + in_text + in_page_title == 0 {
                return None;
            }
            score += in_heading + in_text + in_page_title;
        }

        // A pasted message finds the section that quotes it.
        let has_phrase = heading.contains(phrase) || self.lower_text.contains(phrase);
        Some(if has_phrase { 2 * score } else { score })
    }

    /// Whole words around the phrase, or else around the first word that the text has, or else from its start.
    fn excerpt(&self, phrase: &str, words: &[&str]) -> String {
        let first_word = || words.iter().find_map(|word| self.lower_text.find(word));
        let at = self.lower_text.find(phrase).or_else(first_word).unwrap_or(0);

        let spaces = || self.text.match_indices(' ').map(|(offset, _)| offset);
        let start = spaces().take_while(|offset| offset + BYTES_BEFORE < at).last();
        let end = spaces().find(|offset| *offset > at + BYTES_AFTER);

        let shown = self.text[start.unwrap_or(0)..end.unwrap_or(self.text.len())].trim();
        let ellipsis = |cut: Option<usize>| if cut.is_some() { "…" } else { "" };
        format!("{}{shown}{}", ellipsis(start), ellipsis(end))
    }
}

/// Splits the Markdown of the page `name` at its headings.
fn sections_of(name: &str, markdown: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    let mut used_ids = BTreeSet::new();

    let mut events = Parser::new_ext(markdown, OPTIONS);
    while let Some(event) = events.next() {
        if let Event::Start(Tag::Heading { level, .. }) = event {
            let heading = text_until(&mut events, TagEnd::Heading(level));
            let href = format!("{PATH}/{name}#{}", reserve_id(&heading, &mut used_ids));
            let page = sections.first().map_or(&heading, |first| &first.heading).clone();
            sections.push(Section { page, heading, href, ..Section::default() });
            continue;
        }

        let Some(section) = sections.last_mut() else { continue };
        match event {
            Event::Text(piece) | Event::Code(piece) => section.text.push_str(&piece),
            // These end within a sentence. Any other end separates two words.
            Event::End(TagEnd::Link | TagEnd::Emphasis | TagEnd::Strong) => {}
            Event::End(_) | Event::SoftBreak | Event::HardBreak => section.text.push(' '),
            _ => {}
        }
    }

    for section in &mut sections {
        section.text = Vec::from_iter(section.text.split_whitespace()).join(" ");
        section.lower_text = section.text.to_ascii_lowercase();
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANUAL: Manual = Manual {
        summary: "",
        pages: &[
            (
                "site",
                "# Site
A certificate is made, and you can renew it.
## Ports
Open [8080](a.md#hidden).
",
            ),
            (
                "security",
                "# Security
## Renew a certificate
Run
`holdfast site apply`.
",
            ),
        ],
        images: &[],
    };

    fn addresses(text: &str) -> Vec<String> {
        Index::of(&MANUAL).search(text, 10).into_iter().map(|hit| hit.href).collect()
    }

    #[test]
    fn a_question_finds_the_sections_with_all_its_words_and_a_heading_first() {
        assert_eq!(
            addresses("How do I renew certificates?"),
            ["/manual/security#renew-a-certificate", "/manual/site#site"]
        );
        for without_hit in ["renew ports", "hidden", "the", ""] {
            assert!(addresses(without_hit).is_empty(), "{without_hit}");
        }
    }

    #[test]
    fn an_excerpt_is_whole_words_around_the_match() {
        let text = format!("{0}needle {0}", "größer ".repeat(100));
        let section = Section { lower_text: text.clone(), text, ..Section::default() };

        let excerpt = section.excerpt("needle", &["needle"]);

        assert!(excerpt.starts_with("…größer ") && excerpt.ends_with(" größer…"), "{excerpt}");
        assert!(excerpt.contains("needle") && excerpt.len() < 260, "{excerpt}");
    }
}
