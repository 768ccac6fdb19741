//! The manual as the monitor serves it: every incident has a runbook there, and no link in it is dead.

use askama::Template;
use monitor::pages::help;
use program::condition::Reason;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use triage::verdict::runbook;
use triage::{Cause, FaultKind};
use web::manual::Manual;

const MANUAL: Manual = monitor::embed_manual!("../../docs");

/// Every page with its frame, by its address.
fn pages() -> BTreeMap<String, String> {
    let interval = Duration::from_secs(1);
    let contents = help::contents_page(None, interval, &MANUAL).render().unwrap();

    let mut pages = BTreeMap::from([("/manual".to_owned(), contents)]);
    for (name, _) in MANUAL.pages {
        let page = help::article_page(None, interval, &MANUAL, name).unwrap();
        pages.insert(page.article.href.clone(), page.render().unwrap());
    }
    pages
}

fn values_of<'a>(attribute: &str, html: &'a str) -> Vec<&'a str> {
    let opening = format!(" {attribute}=\"");
    html.split(&opening).skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

/// Whether an address that begins with `/manual` names an image, a page or a page's section.
fn exists(pages: &BTreeMap<String, String>, address: &str) -> bool {
    if let Some(name) = address.strip_prefix("/manual/images/") {
        return MANUAL.image(name).is_some();
    }
    match address.split_once('#') {
        Some((page, id)) => pages.get(page).is_some_and(|html| html.contains(&format!(" id=\"{id}\""))),
        None => pages.contains_key(address),
    }
}

#[test]
fn every_kind_cause_and_condition_has_a_runbook() {
    let mut sections = Vec::from(FaultKind::ALL.map(|kind| runbook::section(kind, None, None)));
    for &cause in Cause::ALL {
        sections.push(runbook::section(cause.kind(), Some(cause), None));
    }
    for &reason in Reason::ALL {
        sections.push(runbook::section(Cause::Condition.kind(), Some(Cause::Condition), Some(reason)));
    }

    let pages = pages();
    let links = sections.into_iter().map(|section| runbook::link(help::RUNBOOKS, section));
    for link in links.chain([help::NO_QUORUM_RUNBOOK.to_owned()]) {
        assert!(exists(&pages, &link), "docs/runbooks.md has no section for {link}");
    }
}

#[test]
fn every_link_and_image_of_the_manual_is_served() {
    let pages = pages();
    let mut dead = Vec::new();
    for (name, _) in MANUAL.pages {
        let article = MANUAL.article(name).unwrap();
        let links = values_of("href", &article.html).into_iter().filter(|link| !link.contains("://"));
        // An image from elsewhere would be missing in an outage, and the pages' policy refuses it.
        for link in links.chain(values_of("src", &article.html)) {
            let address = if link.starts_with('#') { format!("{}{link}", article.href) } else { link.into() };
            if !exists(&pages, &address) {
                dead.push(format!("docs/{name}.md: {link}"));
            }
        }
    }
    assert!(dead.is_empty(), "the monitor can't serve these:\n{}", dead.join("\n"));

    let listed: usize = MANUAL.parts().iter().map(|part| part.pages.len()).sum();
    assert_eq!(listed, MANUAL.pages.len(), "the table of contents lists every page");
}

#[test]
fn no_page_has_an_inline_style_or_a_heading_with_an_id_of_the_frame() {
    for (address, html) in pages() {
        assert!(values_of("style", &html).is_empty(), "{address} has `style=`, which browsers ignore there");

        let mut seen = BTreeSet::new();
        for id in values_of("id", &html) {
            assert!(seen.insert(id), "{address} has the id {id} twice; rename that heading");
        }
    }
}

#[test]
fn a_search_links_to_sections_that_exist() {
    let pages = pages();

    let hits = web::manual::Index::of(&MANUAL).search("node", usize::MAX);

    assert!(hits.len() > 100, "{hits:?}");
    for hit in hits {
        assert!(exists(&pages, &hit.href), "{hit:?}");
    }
}
