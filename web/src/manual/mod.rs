//! The manual as pages of the cluster view, so that its runbooks can be read without the internet.
//!
//! The text is that of `docs`, which `embed_manual!` puts into the program (see `build.rs`).
//!
//! Invariant: only our own Markdown is rendered here. It may contain HTML, so a user's text must never get in.

mod markdown;
mod search;

pub use search::{Hit, Index};

use crate::pages::Frame;
use askama::Template;
use pulldown_cmark::{Event, Parser, Tag, TagEnd};

include!(concat!(env!("OUT_DIR"), "/embed_manual.rs"));

/// The address of the table of contents. Pages and images lie below it.
pub const PATH: &str = "/manual";

/// The files of `docs`. The default value is an empty manual.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Manual {
    /// The text of `SUMMARY.md`.
    pub summary: &'static str,
    /// Each page's file name without `.md`, and its text.
    pub pages: &'static [(&'static str, &'static str)],
    /// Each image's file name, and its content.
    pub images: &'static [(&'static str, &'static [u8])],
}

impl std::fmt::Debug for Manual {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manual").finish_non_exhaustive()
    }
}

/// A page or a section, in a table of contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub title: String,
    pub href: String,
}

/// The pages under one heading of `SUMMARY.md`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    pub title: String,
    pub pages: Vec<Entry>,
}

/// One rendered page.
#[derive(Debug, Clone)]
pub struct Article {
    pub title: String,
    pub href: String,
    /// The page's second-level headings.
    pub sections: Vec<Entry>,
    pub html: String,
}

#[derive(Debug, Clone, Copy)]
pub struct Image {
    pub content_type: &'static str,
    pub bytes: &'static [u8],
}

impl Manual {
    /// Reads the table of contents from `SUMMARY.md`. Each heading begins a part, and each link is a page.
    pub fn parts(&self) -> Vec<Part> {
        let mut parts: Vec<Part> = Vec::new();
        // The text of the heading or link that is being read, and the address of that link.
        let mut text = String::new();
        let mut target = String::new();
        for event in Parser::new(self.summary) {
            match event {
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::Start(Tag::Link { dest_url, .. }) => {
                    text.clear();
                    target = markdown::address(&dest_url);
                }
                Event::Text(piece) | Event::Code(piece) => text.push_str(&piece),
                Event::End(TagEnd::Heading(_)) => {
                    // The first heading is the file's own title. The pages below it come before any named part.
                    let title = if parts.is_empty() { "Start here".to_owned() } else { text.clone() };
                    parts.push(Part { title, pages: Vec::new() });
                }
                Event::End(TagEnd::Link) => {
                    if let Some(part) = parts.last_mut() {
                        part.pages.push(Entry { title: text.clone(), href: target.clone() });
                    }
                }
                _ => {}
            }
        }

        parts.retain(|part| !part.pages.is_empty());
        parts
    }

    /// Renders the page with this name, which is its file name without `.md`.
    pub fn article(&self, name: &str) -> Option<Article> {
        let (name, text) = self.pages.iter().find(|(file, _)| *file == name)?;
        Some(markdown::render(name, text))
    }

    /// Returns the image with this file name, unless its format is unknown.
    pub fn image(&self, name: &str) -> Option<Image> {
        let (_, bytes) = self.images.iter().find(|(file, _)| *file == name)?;
        let (_, extension) = name.rsplit_once('.')?;
        let content_type = match extension {
            "png" => "image/png",
            "svg" => "image/svg+xml",
            "webp" => "image/webp",
            "gif" => "image/gif",
            "jpg" | "jpeg" => "image/jpeg",
            _ => return None,
        };
        Some(Image { content_type, bytes })
    }
}

/// The table of contents.
#[derive(Debug, Clone, Template)]
#[template(path = "manual_contents_page.html")]
pub struct ContentsPage {
    pub frame: Frame,
    pub parts: Vec<Part>,
}

/// One page of the manual.
#[derive(Debug, Clone, Template)]
#[template(path = "manual_page.html")]
pub struct ArticlePage {
    pub frame: Frame,
    pub article: Article,
    /// The part of the manual that the page belongs to.
    pub part: Option<Part>,
}
