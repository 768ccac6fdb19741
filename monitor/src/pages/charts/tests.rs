use super::*;
use crate::cluster_history::{LeaderIdentity, Reign};
use crate::history::metric::{self, Metric};
use crate::history::{self, Point};
use crate::incidents::availability::{Availability, ServiceSpan};
use crate::incidents::{EntryKind, IncidentOutcome, TimelineEntry};
use crate::pages::tests::seen;
use askama::Template;
use triage::evidence::cluster_view::ServiceState;
use triage::{Cause, Finding};
use web::charts::{MarkKind, Shade};

/// So many seconds after noon.
pub fn at(second: i64) -> Timestamp {
    "2027-03-02T12:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_secs(second)
}

pub fn seen_at(second: i64) -> PageModel {
    let mut model = seen();
    Arc::make_mut(&mut model.view).at = at(second);
    model
}

pub fn series(metric: &'static Metric, node: Option<&str>, points: &[(i64, f64)]) -> history::Series {
    let point = |&(second, value): &(i64, f64)| Point {
        at: at(second),
        mean: value,
        min: value,
        max: value,
        last: value,
        weight: 1.0,
    };
    history::Series {
        metric,
        node: node.map(str::to_owned),
        peer: None,
        points: points.iter().map(point).collect(),
        states: Default::default(),
    }
}

/// The quarter of an hour that ends a minute after noon.
pub fn answer(series: Vec<history::Series>) -> Answer {
    Answer { from: at(-840), to: at(60), step_seconds: 10, source: "embedded".into(), series }
}

/// A series that has this value throughout the first minute after noon.
fn constant(metric: &'static Metric, node: Option<&str>, value: f64) -> history::Series {
    series(metric, node, &Vec::from_iter((0..=6).map(|step| (10 * step, value))))
}

fn overview(model: &PageModel) -> Charts {
    charts(
        model,
        Subject::Cluster,
        Range::default(),
        &Ok(answer(vec![constant(&metric::PENDING, None, 1.0)])),
    )
}

#[test]
fn a_new_cluster_fills_the_width_and_has_no_blank_chart() {
    let drawn = overview(&seen_at(60));

    assert_eq!(drawn.seconds, (at(0).as_second(), at(60).as_second()));
    let [queue] = &drawn.charts[..] else { panic!("{:?}", drawn.charts) };
    assert!(queue.lines[0].path.starts_with("M0.0 ") && queue.lines[0].path.contains("L100.0 "));
    assert_eq!(
        drawn.notes,
        [
            "Not measured in this time: Tasks finished per second; Write latency, p99.",
            "The charts begin with the first values, at 12:00:00.",
            "Each point is the average of 10 s.",
        ]
    );
}

#[test]
fn a_long_range_with_few_values_is_asked_again_in_finer_steps() {
    let day = Query::last(vec![&metric::PENDING], 86_400, POINTS, at(120)).unwrap();
    let answered = |query: &Query, points: &[(i64, f64)]| Answer {
        from: query.from,
        to: query.to,
        step_seconds: query.step_seconds,
        ..answer(vec![series(&metric::PENDING, None, points)])
    };

    let finer = finer_query(&day, &answered(&day, &[(0, 1.0)]), POINTS).unwrap();

    assert_eq!((finer.from, finer.to, finer.step_seconds), (at(0), at(120), 1));
    assert_eq!(finer_query(&finer, &answered(&finer, &[(110, 1.0)]), POINTS), None);
    assert_eq!(finer_query(&day, &answered(&day, &[(-80_400, 1.0), (0, 1.0)]), POINTS), None);
    assert_eq!(finer_query(&day, &answered(&day, &[]), POINTS), None);
}

#[test]
fn samples_that_are_rarer_than_the_steps_are_connected_but_a_gap_stays() {
    let points = [(-900, 9.0), (-600, 1.0), (-540, 2.0), (-480, 3.0), (0, 4.0), (60, 5.0), (900, 9.0)];
    let answer = answer(vec![series(&metric::LAG, Some("node-1"), &points)]);

    let values = Columns::of(&answer).values(&answer.series[0]);

    assert_eq!(values, [Some(1.0), Some(2.0), Some(3.0), None, Some(4.0), Some(5.0)]);
}

#[test]
fn a_live_chart_shows_that_recording_has_stopped() {
    let drawn = overview(&seen_at(600));

    assert_eq!(drawn.seconds.1, at(600).as_second());
    assert_eq!(drawn.charts[0].lines[0].last, "1 at 12:01:00");
}

#[test]
fn a_node_has_its_colour_in_every_chart_and_its_page_only_its_lines() {
    let model = seen_at(60);
    let past = Ok(answer(vec![
        constant(&metric::CPU, Some("node-1"), 5.0),
        constant(&metric::CPU, Some("node-2"), 9.0),
        constant(&metric::MEMORY, Some("node-2"), 9.0),
    ]));

    let report = charts(&model, Subject::Report, Range::default(), &past);
    let own = charts(&model, Subject::Node("node-2"), Range::default(), &past);

    let [cpu] = &own.charts[0].lines[..] else { panic!("{:?}", own.charts) };
    assert_eq!(cpu.last, "9 %");
    for line in [&report.charts[0].lines[1], &report.charts[1].lines[0], cpu] {
        assert_eq!(line.swatch, node_colours::swatch(&model, "node-2"));
    }

    let ranges = own.picker.unwrap().ranges;
    assert!(ranges.iter().any(|range| range.href == "/nodes/node-2?range=1h"));
    assert!(ranges.iter().any(|range| range.href == "/nodes/node-2?range=15m" && range.chosen));
}

#[test]
fn a_report_names_what_stayed_at_zero_instead_of_drawing_it() {
    let past = Ok(answer(vec![constant(&metric::PENDING, None, 0.0)]));

    let report = charts(&seen_at(60), Subject::Report, Range::default(), &past);
    let overview = charts(&seen_at(60), Subject::Cluster, Range::default(), &past);

    assert_eq!((report.charts.len(), overview.charts.len()), (0, 1));
    assert!(report.render().unwrap().contains("Zero throughout: Tasks waiting and running."));
}

#[test]
fn every_new_term_is_marked_as_an_election() {
    let reign = |node: &str, term: u64, from: i64| Reign {
        who: LeaderIdentity::Leads { node: node.into(), term },
        from: at(from),
        until: at(from + 5),
    };
    let mut model = seen_at(60);
    let reigns = [
        reign("node-1", 1, -50),
        reign("node-2", 2, -5),
        reign("node-2", 2, 9),
        reign("node-3", 3, 30),
        reign("node-3", 4, 45),
    ];
    model.cluster_history.reigns = Arc::new(reigns.into());

    let drawn = overview(&model);

    let [elections] = &drawn.marks[..] else { panic!("{:?}", drawn.marks) };
    assert_eq!((elections.kind, elections.legend.as_str()), (MarkKind::Election, "2 elections"));
    assert_eq!(elections.icons[0].at, "50.00");
    assert_eq!(elections.icons[0].text, "12:00:30: node-3 became the leader in term 3");
}

#[test]
fn close_changes_share_an_icon_and_one_in_the_last_step_is_marked() {
    let change = |second, text| TimelineEntry::new(at(second), EntryKind::Change, text);
    let mut model = seen_at(65);
    let changes = [change(-9, "early"), change(30, "<b>"), change(30, "other"), change(63, "late")];
    model.cluster_history.changes.add_stored(changes);

    let drawn = overview(&model);

    let [changes] = &drawn.marks[..] else { panic!("{:?}", drawn.marks) };
    let icons = changes.icons.iter().map(|icon| (icon.at.as_str(), icon.text.lines().count()));
    assert_eq!(Vec::from_iter(icons), [("50.00", 2), ("100.00", 1)]);

    let html = drawn.render().unwrap();
    assert!(html.contains("3 changes") && html.contains("is-change") && !html.contains("<b>"), "{html}");
}

#[test]
fn an_event_has_one_icon_for_each_column_however_many_charts_there_are() {
    let mut model = seen_at(60);
    model.cluster_history.changes.add_stored([TimelineEntry::new(
        at(30),
        EntryKind::Change,
        "a new version",
    )]);
    let past = answer(vec![constant(&metric::PENDING, None, 1.0), constant(&metric::COMPLETED, None, 1.0)]);

    let mut drawn = charts(&model, Subject::Cluster, Range::default(), &Ok(past));
    drawn.charts.extend(drawn.charts.clone());

    assert_eq!(drawn.charts.len(), 4);
    assert_eq!(drawn.render().unwrap().matches("data-at=").count(), 2);
}

#[test]
fn an_incident_has_a_bar_and_an_outage_is_shaded() {
    let finding = Finding::first_seen(Cause::Crashed, vec!["node-3".into()], Vec::new(), at(15));
    let mut record = IncidentRecord::new(&finding, at(16));
    record.end(at(45), IncidentOutcome::Repaired);
    let span = |from, to, state| ServiceSpan { from: at(from), to: at(to), state };
    let mut model = seen_at(60);
    model.availability = Availability::from_spans(vec![
        span(0, 15, ServiceState::Serving),
        span(15, 30, ServiceState::NotServing),
    ]);

    let past = Ok(answer(vec![constant(&metric::MEMORY, Some("node-1"), 1.0)]));
    let drawn = of_incident(&model, &record, Range::between(at(0), at(60)), &past);

    assert_eq!(drawn.outages, [Shade { from: 25.0, to: 50.0 }]);
    assert_eq!(drawn.marks[0].bars, [Shade { from: 25.0, to: 75.0 }]);
    assert_eq!(drawn.marks[0].legend, "1 incident");
}

#[test]
fn without_values_there_is_one_empty_state() {
    let drawn = |past: HistoryAnswer| charts(&seen_at(60), Subject::Cluster, Range::default(), &past);
    assert!(drawn(Err("it is busy".into())).no_charts.unwrap().hint.contains("it is busy"));

    let one_point = series(&metric::PENDING, None, &[(60, 1.0)]);
    for series in [vec![], vec![one_point], vec![constant(&metric::REPORTING, None, 0.0)]] {
        let html = drawn(Ok(answer(series))).render().unwrap();
        assert!(html.contains("Nothing was recorded") && !html.contains("<figure"), "{html}");
    }
    assert_eq!(Range::named("8h"), None);
}
