//! Renders a Markdown page of the manual as HTML.
//!
//! The HTML follows the rules of the cluster view: it has no `style=` attributes, its addresses begin at the root, and
//! its wide blocks can be scrolled with the keyboard.

use super::{Article, Entry, PATH};
use crate::escape::Plain;
use askama::filters::Escaper;
use pulldown_cmark::{Alignment, CodeBlockKind, Event, HeadingLevel, LinkType, Options, Parser, Tag, TagEnd};
use std::collections::BTreeSet;

/// The extensions of Markdown that the manual uses.
pub(super) const OPTIONS: Options = Options::ENABLE_TABLES.union(Options::ENABLE_STRIKETHROUGH);

/// Renders the Markdown `text` of the page `name`. The first top-level heading becomes the title.
pub(super) fn render(name: &str, text: &str) -> Article {
    let mut title = None;
    let mut sections = Vec::new();
    let mut used_ids = BTreeSet::new();
    let mut heading_depth = 0;
    let mut output = Vec::new();

    let mut events = Parser::new_ext(text, OPTIONS);
    while let Some(event) = events.next() {
        match event {
            Event::Start(Tag::Heading { level, .. }) => {
                let heading = text_until(&mut events, TagEnd::Heading(level));
                let id = reserve_id(&heading, &mut used_ids);
                // Screen readers expect no level to be skipped.
                heading_depth = (level as usize).min(heading_depth + 1);
                output.push(raw_html(format!(
                    "<h{heading_depth} id=\"{id}\">{}</h{heading_depth}>\n",
                    escaped(&heading)
                )));

                if level == HeadingLevel::H1 {
                    title.get_or_insert(heading);
                } else if level == HeadingLevel::H2 {
                    sections.push(Entry { title: heading, href: format!("#{id}") });
                }
            }
            Event::Start(Tag::CodeBlock(kind)) => {
                let code = text_until(&mut events, TagEnd::CodeBlock);
                output.push(raw_html(code_block(&kind, &code)));
            }
            // pulldown-cmark does not escape quotation marks. Behind a reverse proxy, the monitor would then take an
            // `href="/…"` in a code sample for a link, and insert the proxy's path into it.
            Event::Code(code) => output.push(raw_html(format!("<code>{}</code>", escaped(&code)))),
            Event::Start(Tag::Table(columns)) => {
                output.push(raw_html(
                    r#"<div class="scroll" role="group" aria-label="Table" tabindex="0">"#.into(),
                ));
                // The alignment is dropped, because pulldown-cmark would write it as `style=`.
                output.push(Event::Start(Tag::Table(vec![Alignment::None; columns.len()])));
            }
            Event::End(TagEnd::Table) => output.extend([event, raw_html("</div>".into())]),
            Event::Start(Tag::Link { link_type, dest_url, title, id }) if link_type != LinkType::Email => {
                let dest_url = address(&dest_url).into();
                output.push(Event::Start(Tag::Link { link_type, dest_url, title, id }));
            }
            Event::Start(Tag::Image { link_type, dest_url, title, id }) => {
                let dest_url = address(&dest_url).into();
                output.push(Event::Start(Tag::Image { link_type, dest_url, title, id }));
            }
            other => output.push(other),
        }
    }

    let mut html = String::new();
    pulldown_cmark::html::push_html(&mut html, output.into_iter());
    Article {
        title: title.unwrap_or_else(|| name.to_owned()),
        href: format!("{PATH}/{name}"),
        sections,
        html,
    }
}

/// Converts a link of the manual into an address of the cluster view: `site.md#apply` becomes `/manual/site#apply`.
pub(super) fn address(link: &str) -> String {
    let (file, fragment) = link.split_at(link.find('#').unwrap_or(link.len()));
    let has_scheme = file.contains(':');
    if file.is_empty() || has_scheme {
        return link.to_owned();
    }

    match file.trim_start_matches("./") {
        "SUMMARY.md" => PATH.to_owned(),
        file => format!("{PATH}/{}{fragment}", file.strip_suffix(".md").unwrap_or(file)),
    }
}

/// Takes the events up to `end`, and returns their text.
pub(super) fn text_until<'a>(events: &mut impl Iterator<Item = Event<'a>>, end: TagEnd) -> String {
    let mut text = String::new();
    for event in events {
        match event {
            Event::Text(piece) | Event::Code(piece) => text.push_str(&piece),
            Event::End(tag) if tag == end => break,
            _ => {}
        }
    }
    text
}

/// Returns an id for a heading that is not yet in `used`, and adds it there.
///
/// The ids are those that GitHub and mdBook make, because the manual's links are written for them.
pub(super) fn reserve_id(heading: &str, used: &mut BTreeSet<String>) -> String {
    let kept: String = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).collect();
    let plain = kept.to_lowercase().replace(' ', "-");

    let mut id = plain.clone();
    let mut repeats = 0;
    while !used.insert(id.clone()) {
        repeats += 1;
        id = format!("{plain}-{repeats}");
    }
    id
}

/// Renders a block of code. Shell commands get a button that copies them.
fn code_block(kind: &CodeBlockKind<'_>, code: &str) -> String {
    let is_shell = matches!(kind, CodeBlockKind::Fenced(info) if info.split(' ').next() == Some("sh"));
    let button = if is_shell { r#"<button type="button" class="copy">Copy</button>"# } else { "" };
    let code = escaped(code.trim_end());
    format!(
        r#"<div class="sample"><pre role="group" aria-label="Code" tabindex="0"><code data-copied>{code}</code></pre>{button}</div>"#
    )
}

/// An event that puts `markup` into the output without escaping it.
fn raw_html(markup: String) -> Event<'static> {
    Event::InlineHtml(markup.into())
}

fn escaped(text: &str) -> String {
    let mut markup = String::new();
    // Writing to a string can't fail.
    let _ = Plain.write_escaped_str(&mut markup, text);
    markup
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_the_views_own_copy() {
        assert_eq!(address("site.md#change-the-site"), "/manual/site#change-the-site");
        assert_eq!(address("./images/a.svg"), "/manual/images/a.svg");
        assert_eq!(address("#here"), "#here");
        assert_eq!(address("https://example.com/a.md"), "https://example.com/a.md");
    }

    #[test]
    fn headings_get_the_ids_that_links_expect() {
        let article = render("page", "# A page\n## The `site` can't\n## Again\n## Again\n");
        let targets: Vec<&str> = article.sections.iter().map(|section| section.href.as_str()).collect();
        assert_eq!(article.title, "A page");
        assert_eq!(targets, ["#the-site-cant", "#again", "#again-1"]);
        assert!(render("page", "# A\n#### B\n").html.contains("<h2 id=\"b\">B</h2>"));
    }

    #[test]
    fn code_stays_text_and_tables_need_no_inline_style() {
        let text = "`<a href=\"/x\">`\n\n```sh\necho ' src=\"/y\"'\n```\n\n| a |\n|--:|\n| 1 |\n";
        let html = render("page", text).html;
        assert!(!html.contains("=\"/") && !html.contains("style="), "{html}");
        assert!(html.contains("class=\"copy\"") && html.contains("<td>1</td>"), "{html}");
    }
}
