//! What Grafana displays while a real cluster goes through six states.

mod otlp_bridge;
mod stacks;

use crate::observability::tools_are_here;
use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;
use testbed::chaos::observed_cluster::{LIMIT, ObservedCluster};
use testbed::grafana::{self, Panel};
use testbed::process::{self, ChildProcess, Lifetime, ProcessRef};
use testbed::{dashboards, runtime, wait};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Healthy,
    MonitorDead,
    NoWorkers,
    /// node-2 is dead. From here on, repairs are paused.
    OneNodeDown,
    /// Only node-1 is alive.
    NoMajority,
    AllDead,
}
use State::{AllDead, Healthy, MonitorDead, NoMajority, NoWorkers, OneNodeDown};

/// The node whose dashboard is opened. It is the first to die.
const VICTIM: &str = "node-2";
const UNKNOWN: &str = "Unknown";
/// A look at all dashboards takes seconds of processor time, which other tests need.
const BETWEEN_LOOKS: Duration = Duration::from_secs(3);

/// What a stat or a table must read, line by line. `*` stands for any text, and `#` for a figure that is not green.
fn expected(state: State, board: &str, title: &str) -> Vec<&'static str> {
    let has_leader = !matches!(state, NoMajority | AllDead);
    let if_led = |text| if has_leader { text } else { UNKNOWN };
    let if_any_answers = |text| if state == AllDead { UNKNOWN } else { text };
    let is_whole = matches!(state, Healthy | MonitorDead | NoWorkers);
    let if_alive = |text| if is_whole { text } else { UNKNOWN };
    vec![match (board, title) {
        ("overview", "Status" | "Next step" | "Open incidents" | "Nodes") => return summary(state, title),
        ("overview", "Voters missing") => match state {
            OneNodeDown => "1 (red)",
            NoMajority => "2 (red)",
            AllDead => "3 (red)",
            _ => "0 (green)",
        },
        ("overview", "Would voters be restarted?") if !is_whole => "No (red)",
        ("overview", question) if question.ends_with('?') => match (question, state) {
            (_, MonitorDead | AllDead) => UNKNOWN,
            ("Could we restore?", _) => if_alive("Not set up"),
            ("Do the members agree?", Healthy | NoWorkers | OneNodeDown) => "Not set up",
            ("Will credentials and disks last?", _) => if_alive("Yes (green)"),
            ("Would a person hear?", Healthy | NoWorkers) => "Not set up",
            // The others may show anything but green.
            _ => return Vec::new(),
        },
        (_, "Automatic repair") if is_whole => "On (green)",
        (_, "Automatic repair") => "Paused (orange)",
        (_, "Workers" | "How many workers run?") if state == NoWorkers => "0 (red)",
        (_, "Workers" | "How many workers run?") => if_led("2"),
        (_, "Tasks that wait" | "How many tasks wait?" | "Pending") if state == NoWorkers => "1",
        (_, "Tasks that wait" | "How many tasks wait?" | "Pending" | "Running") => if_led("0"),
        (_, "How many slots are free?") if state == NoWorkers => "0",
        (_, "How many slots are free?" | "How long has the oldest task waited?") => if_led("#"),
        ("waiting", "How long has nothing finished?") => if_led("0 s"),
        ("tasks", "Maintenance") => if_led("Off"),
        ("recovery", "Monitor") if state == MonitorDead => "No monitor (red)",
        ("recovery", "Monitor") => "Watching (green)",
        ("recovery", "Open faults") if is_whole => "#",
        ("recovery", "Open faults") => "# (red)",
        ("recovery", "Since the last step") => "*",
        ("recovery", "Incidents in this time range") if !is_whole => "* | process_crash | node-2*",
        ("storage", "Damaged parts" | "Databases that fail") => if_any_answers("0"),
        ("storage", "Oldest check") => if_any_answers("*"),
        ("storage", "Last backup") => if_any_answers("Never (orange)"),
        ("node", "Role") if is_whole => "node-2: * (blue)",
        ("node", "Role") => "node-2: no answer (red)",
        ("node", "Knows a leader") => if_alive("Yes (green)"),
        ("node", "Up for" | "Behind the commit index") => if_alive("#"),
        ("node", "Checks that fail" | "Damaged parts") => if_alive("0"),
        (_, "Firing alerts") if state == AllDead => "Holdfast* | critical (red)*",
        // These may show anything but green: a busy machine raises alerts, and the budgets follow minutes later.
        (
            _,
            "Firing alerts" | "Error budget left" | "Latency budget left" | "Incidents in this time range",
        ) => {
            return Vec::new();
        }
        _ => panic!("{board}: nothing says what {title:?} should display"),
    }]
}

/// The part of the overview that says what is wrong.
fn summary(state: State, title: &str) -> Vec<&'static str> {
    vec![match (title, state) {
        ("Status", Healthy) => "*: Serving (green)",
        ("Status", MonitorDead) => "*: Unknown: no monitor is reporting (orange)",
        ("Status", NoWorkers) => "*: No tests are running: * (red)",
        ("Status", OneNodeDown) => "*: Serving without a spare (orange)",
        ("Status", NoMajority) => "*: Not accepting tasks: a majority * (red)",
        ("Status", AllDead) => "*: Not accepting tasks: no node answers (red)",
        ("Next step", Healthy) => "Nothing to do.",
        ("Next step", MonitorDead) => "*start the monitor.",
        ("Next step", NoWorkers) => "*holdfast worker*",
        ("Next step", _) => "*node-2*",
        ("Open incidents", Healthy) => "No incident is open.",
        ("Open incidents", MonitorDead) => "Unknown: no monitor is reporting.",
        ("Open incidents", NoWorkers) => "*critical (red) | *worker*",
        ("Open incidents", OneNodeDown) => "*warning (orange) | *node-2*paused*",
        ("Open incidents", _) => "*critical (red) | *paused*",
        (_, OneNodeDown) => {
            return vec!["*leader (blue) | 0.*", "*follower | 0.*", "node-2 | no answer (red) | 0.*"];
        }
        (_, NoMajority) => return vec!["node-2 | no answer (red) | 0.*", "node-3 | no answer (red) | 0.*"],
        (_, AllDead) => {
            return vec!["node-1 | no answer (red) | 0.*", "node-2 | no answer*", "node-3 | no answer*"];
        }
        _ => return vec!["*leader (blue) | 0.*", "node-1 | *er* | 0.*", "node-2 | *", "node-3 | *"],
    }]
}

fn fits(pattern: &str, text: &str) -> bool {
    if let Some(color) = pattern.strip_prefix('#') {
        return text.starts_with(|c: char| c.is_ascii_digit())
            && text.ends_with(color)
            && !text.contains("green");
    }
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(head) else { return false };
    (0..=text.len()).filter_map(|at| text.get(at..)).any(|tail| fits(rest, tail))
}

/// Whether a chart may have a value at its right edge in this series, and whether that may be green.
fn chart_may_show(state: State, board: &str, panel: &Panel, series: &str) -> (bool, bool) {
    let series = series.split_once(' ').map_or(series, |(_cluster, rest)| rest);
    let is_of_watchers = board == "recovery" || panel.title == "Service state";
    let dead: &[&str] = match state {
        Healthy | MonitorDead | NoWorkers => &[],
        OneNodeDown => &[VICTIM],
        NoMajority => &[VICTIM, "node-3"],
        AllDead => &["node-"],
    };
    let has_source = match panel.title.as_str() {
        "Service state" | "Findings by kind and node" => state != MonitorDead,
        // These look back for an hour or more.
        "Budget left" | "Runs in the last hour" => true,
        _ if is_of_watchers => true,
        _ if board == "node" => dead.is_empty(),
        _ => state != AllDead && !dead.iter().any(|node| series.starts_with(node)),
    };
    (has_source, dead.is_empty() || !is_of_watchers && !dead.iter().any(|node| series.contains(node)))
}

/// What is false in this panel.
fn faults(state: State, panel: &Panel) -> Vec<String> {
    let board = panel.url.trim_start_matches("/d/holdfast-").split('?').next().unwrap();
    let (place, lines) = (format!("{board}: {}", panel.title), panel.read());
    match panel.kind.as_str() {
        "annotation" => Vec::new(),
        "stat" | "table" => {
            let patterns = expected(state, board, &panel.title);
            let missing = patterns.iter().filter(|pattern| !lines.iter().any(|line| fits(pattern, line)));
            let mut faults: Vec<_> =
                missing.map(|pattern| format!("{place}: {lines:?}, not {pattern:?}")).collect();
            let says_green = |text: &str| text.contains("(green)");
            if lines.iter().any(|line| says_green(line))
                && !patterns.iter().any(|pattern| says_green(pattern))
            {
                faults.push(format!("{place} is green: {lines:?}"));
            }
            if panel.kind == "stat" && lines.len() != 1 || panel.title == "Nodes" && lines.len() != 3 {
                faults.push(format!("{place} has {} values: {lines:?}", lines.len()));
            }
            faults
        }
        _ => {
            let edges = panel.lines.iter().map(|line| &line[0]).filter(|edge| !edge.text.is_empty());
            let wrong = edges.filter(|edge| {
                let (value, green) = chart_may_show(state, board, panel, &edge.name);
                !value || !green && edge.color == "green"
            });
            wrong.map(|edge| format!("{place}: {} is at {} ({})", edge.name, edge.text, edge.color)).collect()
        }
    }
}

fn open(cluster: &ObservedCluster, urls: &[String]) -> Vec<Panel> {
    grafana::open(cluster.whole.layout().prometheus_port(), urls).unwrap()
}

/// The URL of every dashboard, with these parameters.
fn urls(parameters: &str) -> Vec<String> {
    let url = |uid: &str| match uid {
        "holdfast-node" => format!("/d/{uid}?var-node={VICTIM}&{parameters}"),
        _ => format!("/d/{uid}?{parameters}"),
    };
    dashboards::all().iter().map(|(_, board)| url(board["uid"].as_str().unwrap())).collect()
}

/// Waits until every panel of every dashboard tells the truth at the same moment.
async fn displays(cluster: &ObservedCluster, state: State) -> Vec<Panel> {
    let what = format!("the dashboards to show {state:?}");
    let shown = wait::until(&what, LIMIT, || async {
        let panels = open(cluster, &urls("var-traces=tempo"));
        let faults: Vec<String> = panels.iter().flat_map(|panel| faults(state, panel)).collect();
        if faults.is_empty() {
            return Ok(panels);
        }
        tokio::time::sleep(BETWEEN_LOOKS).await;
        Err(faults.join("\n"))
    });
    shown.await.unwrap_or_else(|error| panic!("{error}"))
}

/// Kills the processes, and returns a function that starts them again.
fn kill(cluster: &ObservedCluster, processes: Vec<ProcessRef>) -> impl FnOnce() -> Vec<ChildProcess> {
    let commands: Vec<_> =
        processes.iter().map(|process| (process.name.clone(), process.command())).collect();
    assert!(processes.iter().all(|process| process.signal(Signal::KILL)));
    process::end(&processes, LIMIT).unwrap();
    move || {
        let start = |(name, command): &(String, Vec<String>)| {
            let log = cluster.whole.layout().log_file(name);
            ChildProcess::spawn(name, Path::new(&command[0]), &command[1..], &log, Lifetime::WithParent)
                .unwrap()
        };
        commands.iter().map(start).collect()
    }
}

/// From the overview, one click leads to the dead node, to the incident's page, or to its traces.
async fn links_lead_on(cluster: &ObservedCluster, panels: &[Panel]) {
    let panel = |title: &str| panels.iter().find(|panel| panel.title == title).unwrap();
    let node = &panel("Nodes").cells().find(|cell| cell.text == VICTIM).unwrap().links[0];
    assert!(
        node.contains("from=") && node.contains("&to=") && node.contains("var-cluster=holdfast"),
        "{node}"
    );
    assert_eq!(open(cluster, std::slice::from_ref(node))[0].read(), ["node-2: no answer (red)"]);

    let row =
        panel("Open incidents").lines.iter().find(|row| row.iter().any(|cell| cell.text.contains(VICTIM)));
    let column = |name: &str| row.unwrap().iter().find(|cell| cell.name == name);
    let id = &column("Incident").unwrap().text;
    let page = &column("Page").unwrap().links[0];
    assert!(page.ends_with(&format!("/incidents/{id}")), "{page}");
    wait::answers(&cluster.http, page).await.unwrap();
    let is_marked = |cell: &grafana::Cell| cell.name == format!("Incident {id}") && cell.text.contains(page);
    // An annotation's query has a step of 10 s, so its mark follows the table's row.
    wait::until("the incident to be marked on the charts", LIMIT, || async {
        let panels = open(cluster, &["/d/holdfast-tasks".to_owned()]);
        let marks = panels.iter().find(|panel| panel.title == "Incidents").unwrap();
        if marks.cells().any(is_marked) { Ok(()) } else { Err(format!("{marks:?}")) }
    })
    .await
    .unwrap();

    // The pause of repairs is a change.
    wait::until("the pause to be marked on the charts", LIMIT, || async {
        let panels = open(cluster, &["/d/holdfast-tasks".to_owned()]);
        let marks = panels.iter().find(|panel| panel.title == "Changes").unwrap();
        let is_marked = marks.cells().any(|cell| cell.name == "Automatic repair was paused");
        if is_marked { Ok(()) } else { Err(format!("{marks:?}")) }
    })
    .await
    .unwrap();

    let trace = reqwest::Url::parse(&format!("http://grafana{}", column("Trace").unwrap().links[0])).unwrap();
    let (_, panes) = trace.query_pairs().find(|(name, _)| name == "panes").unwrap();
    let pane = serde_json::from_str::<serde_json::Value>(&panes).unwrap()["a"].take();
    assert_eq!(pane["datasource"], "tempo");
    assert_eq!(pane["queries"][0]["query"], format!("{{span.holdfast.incident.id=\"{id}\"}}"));
    assert!(pane["range"]["from"].as_str().unwrap().parse::<f64>().is_ok(), "{pane}");
    assert!(column("Logs").is_none(), "there is no data source for logs");
}

fn can_display() -> bool {
    if !grafana::is_installed() {
        testbed::skip::outside_ci("npm packages are missing: run `npm ci` in testbed/dashboard-schema");
    }
    grafana::is_installed() && tools_are_here()
}

#[test]
fn no_panel_is_false_in_any_state_and_none_is_green_for_lack_of_data() {
    if !can_display() {
        return;
    }
    runtime().block_on(async {
        let cluster = ObservedCluster::start().await.unwrap();
        let (record, client) = (cluster.whole.record().unwrap(), cluster.whole.client().unwrap());
        let post = async |path: &str, body: serde_json::Value| {
            client.post::<_, serde_json::Value>(path, &body, client::Repeat::Idempotent).await.unwrap();
        };
        displays(&cluster, Healthy).await;
        for panel in open(&cluster, &urls("var-cluster=elsewhere")) {
            assert!(panel.cells().all(|cell| cell.color != "green"), "green without data: {panel:?}");
        }

        let restart = kill(&cluster, record.monitor.into_iter().collect());
        displays(&cluster, MonitorDead).await;
        let mut restarted = restart();

        let restart = kill(&cluster, record.workers);
        post("/api/tasks", serde_json::json!({"task_id": "waits", "type": "noop", "max_retries": 5})).await;
        displays(&cluster, NoWorkers).await;
        restarted.extend(restart());

        cluster.brake(true).await.unwrap();
        for (node, state) in [(VICTIM, OneNodeDown), ("node-3", NoMajority), ("node-1", AllDead)] {
            assert!(cluster.whole.coordinator(node).unwrap().signal(Signal::KILL));
            let panels = displays(&cluster, state).await;
            if state == OneNodeDown {
                links_lead_on(&cluster, &panels).await;
            }
        }
        restarted.iter_mut().for_each(ChildProcess::kill9);
    });
}
