//! PURE. The manual's pages, and the links to help: an incident's runbook, Grafana, Alertmanager and Prometheus.

use super::{PageModel, message_page};
use crate::config::Links;
use crate::incidents::IncidentRecord;
use program::condition::Reason;
use std::time::Duration;
use triage::Finding;
use triage::verdict::{dashboard, runbook};
use web::manual::{ArticlePage, ContentsPage, Manual};
use web::pages::{Frame, NavSection};

/// The runbooks on this monitor.
pub const RUNBOOKS: &str = "/manual/runbooks";
/// The runbook for a cluster of which too few voters are running.
pub const NO_QUORUM_RUNBOOK: &str = "/manual/runbooks#holdfastinsufficientmembers";

/// The address of the runbook for an incident of this round.
pub fn runbook_of(finding: &Finding) -> String {
    if finding.project().is_some() {
        return runbook::link(RUNBOOKS, runbook::RED_PROJECT);
    }
    let reason = finding.condition_reason().and_then(Reason::parse);
    runbook::link(RUNBOOKS, runbook::section(finding.kind, Some(finding.cause), reason))
}

/// The address of the runbook for a recorded incident, which may have ended.
pub fn runbook_of_record(record: &IncidentRecord) -> String {
    if record.project().is_some() {
        return runbook::link(RUNBOOKS, runbook::RED_PROJECT);
    }
    runbook::link(RUNBOOKS, runbook::section(record.kind, record.cause, None))
}

/// The name and the address of each other tool that the config names.
pub fn tools(links: &Links) -> Vec<(String, String)> {
    let all = [
        ("Grafana", links.grafana.as_deref().map(dashboard::overview)),
        ("Alertmanager", links.alertmanager.clone()),
        ("Prometheus", links.prometheus_ui.clone()),
    ];
    all.into_iter().filter_map(|(name, address)| Some((name.to_owned(), address?))).collect()
}

/// Grafana's dashboard of one node.
pub fn node_dashboard(links: &Links, node: &str) -> Option<String> {
    Some(dashboard::of_node(links.grafana.as_deref()?, node))
}

/// The manual's table of contents. Like its pages, it needs no `model`, and so works before any node has answered.
pub fn contents_page(model: Option<&PageModel>, interval: Duration, manual: &Manual) -> ContentsPage {
    ContentsPage { frame: frame(model, interval, "Manual"), parts: manual.parts() }
}

/// The manual's page of this name.
pub fn article_page(
    model: Option<&PageModel>,
    interval: Duration,
    manual: &Manual,
    name: &str,
) -> Option<ArticlePage> {
    let article = manual.article(name)?;
    let part =
        manual.parts().into_iter().find(|part| part.pages.iter().any(|page| page.href == article.href));
    Some(ArticlePage { frame: frame(model, interval, &article.title), article, part })
}

/// The frame of a manual page. It does not reload itself, because the reader would lose the scroll position.
fn frame(model: Option<&PageModel>, interval: Duration, title: &str) -> Frame {
    let frame = message_page(model, interval, title, "").frame;
    Frame { here: NavSection::Manual, refresh_seconds: None, ..frame }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tools_that_the_config_names_are_linked() {
        assert!(tools(&Links::default()).is_empty());
        assert_eq!(node_dashboard(&Links::default(), "node-1"), None);

        let links = Links {
            grafana: Some("https://g.test".into()),
            alertmanager: Some("https://a.test".into()),
            ..Links::default()
        };
        let addresses: Vec<String> = tools(&links).into_iter().map(|(_, address)| address).collect();
        assert_eq!(addresses, ["https://g.test/d/holdfast-overview", "https://a.test"]);
        assert_eq!(node_dashboard(&links, "a&b").unwrap(), "https://g.test/d/holdfast-node?var-node=a%26b");
    }
}
