//! PURE. What a reader sees first: the cluster's name, its state, and how many nodes are up.

use super::format::moment;
use super::{PageModel, daemon, findings};
use triage::{ClusterView, Severity};
use web::components::KeyFigure;
use web::fragments::{Mark, SummaryLine, Tone};

/// The configured name. A cluster without one is called after the start of its id.
pub(super) fn cluster_name(model: &PageModel) -> String {
    if let Some(name) = &model.cluster_name {
        return name.clone();
    }
    match &model.view.cluster_ids[..] {
        [id] => format!("Cluster {id:.8}"),
        _ => "Cluster".to_owned(),
    }
}

/// The cluster's state, for the top of every page. It only links to the next step, which the incident's card shows.
pub(super) fn verdict(model: &PageModel) -> SummaryLine {
    let view = &model.view;
    let tone = match view.severity {
        Severity::Info if !view.service.runs_affected => Tone::Good,
        Severity::Info | Severity::Warning => Tone::Warn,
        Severity::Critical => Tone::Bad,
    };
    let state = view.service.title();
    let outage = if view.service.is_out() { model.availability.last_span() } else { None };
    let paused_repair = daemon::paused_repair(model);

    SummaryLine {
        mark: Mark::new(tone, state),
        sentence: view.verdict.trim_start_matches(&format!("{state}: ")).to_owned(),
        has_next_step: !view.advice.is_empty(),
        since: outage.map(|span| moment(span.from, view.at)),
        resume: paused_repair.as_ref().and_then(|_| daemon::resume(model)),
        paused_repair: paused_repair.unwrap_or_default(),
        next_restart: findings::failing_restarts(view),
    }
}

/// How many of the watched nodes report, and how many voters a quorum needs.
pub(super) fn nodes_up(view: &ClusterView) -> KeyFigure {
    let up = view.reporting().count();
    let all = view.nodes.len();
    let quorum = &view.quorum;
    let has_voters = !quorum.voters.is_empty();

    let tone = if up == 0 || (has_voters && !quorum.is_met()) {
        Tone::Bad
    } else if up < all {
        Tone::Warn
    } else {
        Tone::Good
    };
    let note = match quorum.voters.len() {
        0 | 1 => String::new(),
        voters => format!("a quorum is {} of {voters} voters", quorum.majority),
    };

    KeyFigure::new("Nodes up", up.to_string()).unit(format!("of {all}")).note(note).tone(tone).href("/nodes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::tests::{HOSTILE, assert_harmless, seen};
    use crate::pages::{ClusterPageExtras, Range, cluster_page};
    use triage::fixture::Scene;

    #[test]
    fn the_overview_is_headed_by_the_clusters_name_or_by_its_short_id() {
        let overview = |name: Option<&str>| {
            let model = PageModel { cluster_name: name.map(str::to_owned), ..seen() };
            let extras = ClusterPageExtras { past: Err("busy".into()), runs: None };
            cluster_page(&model, Range::default(), &extras).to_string()
        };
        assert!(overview(Some("ci-berlin")).contains("<h1><bdi>ci-berlin</bdi></h1>"));
        assert_harmless(&overview(Some(HOSTILE)));

        let short_id: String = seen().view.cluster_ids[0].chars().take(8).collect();
        assert!(overview(None).contains(&format!("<h1><bdi>Cluster {short_id}</bdi></h1>")));
    }

    #[test]
    fn the_number_of_nodes_turns_red_only_without_a_quorum() {
        for (dead, value, tone) in
            [(&[][..], "3", Tone::Good), (&[1], "2", Tone::Warn), (&[1, 3], "1", Tone::Bad)]
        {
            let (view, _) = Scene::new(3).round(|answers| {
                for node in dead {
                    answers.kill(*node);
                }
            });
            let figure = nodes_up(&view);
            assert_eq!((figure.value.as_str(), figure.tone), (value, tone));
        }
    }
}
