//! PURE. The page of one node.

use super::format::{counted, grouped, milliseconds, moment, percent};
use super::{PageModel, findings, help, links, table};
use api::cluster::{HealthStatus, PartHealth, Report, Role};
use program::percent_encode;
use serde_json::Value;
use triage::evidence::cluster_view::Standing;
use triage::evidence::report::{Span, bytes, shorten};
use triage::evidence::storage;
use triage::{ClusterView, NodeView, Severity};
use web::components::KeyFigure;
use web::fragments::{Button, CheckRow, CheckpointRow, Fact, FactGroup, Mark, Node, NodeFigures, Tone};

/// The most checksum checkpoints that the page shows.
const SHOWN_CHECKPOINTS: usize = 8;
/// The most entries that are shown of each list in a node's report, such as its warnings, checks or operations.
const SHOWN_FACTS: usize = 24;

pub(super) fn page(model: &PageModel, node: &NodeView) -> Node {
    let view = &model.view;
    let row = table::row(model, node);
    let others = links::shown(view).into_iter().filter(|to| to.address != node.address);

    // If the node does not report, the page shows its last report.
    let last = model.cluster_history.last_known_state(node);
    let shown = last.unwrap_or(node);
    let report = shown.report.as_ref();
    let as_of = last.and_then(|last| Some(moment(last.last_report_at?, view.at)));

    let mut elsewhere = vec![("Log lines".to_owned(), format!("/logs?node={}", percent_encode(node.name())))];
    elsewhere.extend(
        help::node_dashboard(&model.links, node.name()).map(|url| ("Open in Grafana".to_owned(), url)),
    );

    let mut page = Node {
        figures: row.figures.as_ref().map(key_figures).unwrap_or_default(),
        row,
        buttons: buttons(model, node),
        checks: report.map(checks).unwrap_or_default(),
        groups: report.map(|r| groups(view, shown, r)).unwrap_or_default(),
        links: others.map(|to| links::cell(view, node, to)).collect(),
        checkpoints: report.map(|r| checkpoints(view, shown, r)).unwrap_or_default(),
        findings: findings::findings(
            model,
            Some(node.name()),
            &findings::node_text_without_incidents(view, node),
        ),
        warnings: report.map(warnings).unwrap_or_default(),
        elsewhere,
        as_of,
    };
    if node.report.is_none() {
        mark_as_outdated(&mut page);
    }
    page
}

/// Marks the checks and warnings as outdated, and turns green marks grey. Otherwise a dead node would look healthy.
fn mark_as_outdated(page: &mut Node) {
    for check in &mut page.checks {
        check.mark.text.insert_str(0, "was ");
    }
    for warning in &mut page.warnings {
        warning.text.insert_str(0, "In its last report: ");
    }

    let checks = page.checks.iter_mut().map(|check| &mut check.mark);
    let agreements = page.checkpoints.iter_mut().map(|checkpoint| &mut checkpoint.agreement);
    for mark in checks.chain(agreements).filter(|mark| mark.tone == Tone::Good) {
        mark.tone = Tone::Idle;
    }
}

fn key_figures(figures: &NodeFigures) -> Vec<KeyFigure> {
    let role = program::capital(&figures.role.text);
    let checksum = format!("checksum: {}", figures.agreement.text);
    vec![
        KeyFigure::new("Role", role).tone(figures.role.tone).note(format!("up for {}", figures.uptime)),
        KeyFigure::new("Term", &figures.term.text).tone(figures.term.tone),
        KeyFigure::new("Applied index", &figures.applied).tone(figures.agreement.tone).note(checksum),
        KeyFigure::new("Memory used", &figures.memory.text).tone(figures.memory.tone),
        KeyFigure::new("Disk used", &figures.disk.text).tone(figures.disk.tone),
    ]
}

fn warnings(report: &Report) -> Vec<Mark> {
    let shown = report.status.warnings.iter().take(SHOWN_FACTS);
    shown.map(|warning| Mark::new(Tone::Warn, shorten(warning, 400))).collect()
}

fn buttons(model: &PageModel, node: &NodeView) -> Vec<Button> {
    let view = &model.view;
    let name = node.name();
    let is_troubled =
        model.findings.iter().any(|finding| finding.severity > Severity::Info && finding.names(name));
    let can_lead = node.role() == Some(Role::Follower)
        && view.acting_leader().is_some()
        && view.is_voter(name)
        && view.standing(node) == Standing::Well
        && !is_troubled;
    let has_daemon = node.node_id.is_some() && model.daemon().is_some();
    let is_paused = model.paused_nodes().any(|(paused, _)| paused == name);

    let back = super::node_href(name);
    let mut buttons = Vec::new();
    if node.report.is_some() {
        buttons.push(super::button("Verify data", "verify", name, &back));
    }
    if can_lead {
        buttons.push(super::button("Make it the leader", "transfer", name, &back));
    }
    if is_paused {
        buttons.push(super::button("Resume repair of this node", "resume", name, &back));
    } else if has_daemon {
        buttons.push(super::button("Pause repair of this node", "pause", name, &back));
    }
    buttons
}

fn checks(report: &Report) -> Vec<CheckRow> {
    report
        .health
        .checks
        .iter()
        .take(SHOWN_FACTS)
        .map(|check| CheckRow {
            name: program::capital(&super::words(&check.name)),
            mark: match check.status {
                HealthStatus::Ok => Mark::new(Tone::Good, "ok"),
                HealthStatus::Degraded => Mark::new(Tone::Warn, "degraded"),
                // A missing leader is not this node's fault, so the check is not shown as failing.
                HealthStatus::Failing if check.name == "leader" => Mark::new(Tone::Idle, "waiting"),
                HealthStatus::Failing => Mark::new(Tone::Bad, "failing"),
            },
            detail: shorten(&check.detail, 300),
        })
        .collect()
}

fn fact(name: &str, value: impl ToString) -> Fact {
    Fact { name: name.to_owned(), value: value.to_string() }
}

/// The titled lists of facts from the node's report. Empty lists are left out.
fn groups(view: &ClusterView, node: &NodeView, report: &Report) -> Vec<FactGroup> {
    let mut groups = vec![
        raft(view, report),
        process(view, node, report),
        resources(report),
        progress(report),
        database(report),
        storage_group("Log", &report.log),
    ];

    let running = &report.operations.operations;
    let operations = running.iter().take(SHOWN_FACTS).map(|operation| {
        let text = format!("{}, {}", Span(operation.duration_seconds), operation.detail);
        fact(&shorten(&operation.kind, 60), shorten(&text, 200))
    });
    groups.push(FactGroup { title: "Operations".into(), facts: operations.collect() });
    if !report.config_differs.is_empty() {
        let differing = report
            .config_differs
            .iter()
            .take(SHOWN_FACTS)
            .map(|difference| fact("differs", shorten(difference, 200)));
        groups.push(FactGroup {
            title: "Where the config differs from the membership".into(),
            facts: differing.collect(),
        });
    }
    groups.retain(|group| !group.facts.is_empty());
    groups
}

fn raft(view: &ClusterView, report: &Report) -> FactGroup {
    let status = &report.status;
    // "Entries behind" is measured from the cluster's commit index. But the report of a node that is down is old, so
    // use the commit index in that report. The page then shows how far behind the node was at that time.
    let is_reporting = view.reporting().any(|(node, _)| node.name() == status.node_id);
    let newest = if is_reporting { view.commit_index_for(report) } else { status.commit_index };

    let mut facts = vec![fact("Role", status.role)];
    if let Some(detail) = &status.role_detail {
        facts.push(fact("Reason for the role", shorten(detail, 300)));
    }
    facts.extend([
        fact("Leader", status.current_leader.as_deref().unwrap_or("no leader")),
        fact("Term", grouped(status.term)),
        fact("Commit index", grouped(status.commit_index)),
        fact("Applied index", grouped(status.applied_index)),
        fact("Entries behind", grouped(newest.saturating_sub(status.applied_index))),
        fact("Log", format!("{} to {}", grouped(status.first_log_index), grouped(status.last_log_index))),
        fact("Snapshot at", grouped(status.snapshot_index)),
        fact("Voters", status.voters.join(", ")),
        fact("Learners", if status.learners.is_empty() { "none".into() } else { status.learners.join(", ") }),
        fact("Leader changes", grouped(status.leader_changes)),
    ]);
    FactGroup { title: "Raft".into(), facts }
}

fn process(view: &ClusterView, node: &NodeView, report: &Report) -> FactGroup {
    let status = &report.status;
    let reported_at = node.last_report_at.unwrap_or(view.at);
    let skew_seconds = report.now.duration_since(reported_at).as_secs_f64();
    let facts = vec![
        fact("Cluster", status.cluster_id.as_deref().unwrap_or("none yet")),
        fact("Version", &status.version),
        fact("Process id", status.pid),
        fact("Uptime", Span(status.uptime_seconds.round())),
        fact("Time to answer", milliseconds(node.took_ms)),
        fact("Clock", report.now.strftime("%H:%M:%S%.3f")),
        fact("Clock offset from the monitor", offset(skew_seconds)),
    ];
    FactGroup { title: "Process".into(), facts }
}

fn resources(report: &Report) -> FactGroup {
    let usage = &report.resources;
    let facts = vec![
        fact("CPU", percent(usage.cpu_usage)),
        fact("Memory", format!("{} of {}", bytes(usage.memory_bytes), bytes(usage.memory_total_bytes))),
        fact("Disk", format!("{} used, {} free", percent(usage.disk_usage), bytes(usage.disk_free_bytes))),
        fact("Data directory", bytes(usage.data_dir_bytes)),
        fact("Open files", format!("{} of {}", grouped(usage.open_fds), grouped(usage.max_fds))),
        fact("Threads", grouped(usage.threads)),
    ];
    FactGroup { title: "Resources".into(), facts }
}

fn progress(report: &Report) -> FactGroup {
    let counters = &report.progress;
    let busy =
        |ms: u64| if ms == 0 { "idle".to_owned() } else { format!("busy for {}", milliseconds(ms as f64)) };
    let facts = vec![
        fact("Raft loop iterations", grouped(counters.raft_turns)),
        fact("Log writes", grouped(counters.log_syncs)),
        fact("Log writer", busy(counters.log_busy_ms)),
        fact("Entries applied", grouped(counters.applied_entries)),
        fact("Applier", busy(counters.apply_busy_ms)),
    ];
    FactGroup { title: "Progress".into(), facts }
}

/// Formats how far another clock is ahead (`+`) or behind. The offset includes the answer's time in transit.
fn offset(seconds: f64) -> String {
    match (seconds * 1e3).round() {
        // Adding zero turns -0 into +0.
        ms if ms.abs() < 1e3 => format!("{:+} ms", ms + 0.0),
        _ => format!("{seconds:+.1} s"),
    }
}

fn database(report: &Report) -> FactGroup {
    let mut group = storage_group("Database", &report.db);
    let history = storage::history(report);
    let text =
        if history.is_whole() { "complete".to_owned() } else { format!("partial: {}", history.detail) };
    group.facts.insert(1, fact("History", text));
    group
}

/// The main facts about the database or the Raft log. The remaining fields are only in the node's own report.
fn storage_group(title: &str, part: &PartHealth) -> FactGroup {
    let mut facts = vec![fact("Healthy", if part.healthy { "yes" } else { "no" })];
    let is_set = |key: &str| part.details.get(key) == Some(&Value::Bool(true));
    let check = storage::last_check(part).map(|result| storage::describe_check(&result));
    facts.extend(check.map(|text| fact("Last check", shorten(&text, 200))));
    facts.extend(is_set("mending_given_up").then(|| fact("Self-repair", "given up")));
    facts.extend(part.details.iter().filter_map(|(key, value)| detail(key, value)));
    facts.truncate(SHOWN_FACTS);
    FactGroup { title: title.into(), facts }
}

/// Formats a field of [`PartHealth::details`] if it is a size, a duration or a message. Other fields are not shown.
fn detail(key: &str, value: &Value) -> Option<Fact> {
    let (name, text) = match (value.as_str(), value.as_u64()) {
        (_, Some(count)) if key.ends_with("_bytes") => (key.trim_end_matches("_bytes"), bytes(count)),
        (_, Some(count)) if key.ends_with("_ms") => (key.trim_end_matches("_ms"), milliseconds(count as f64)),
        (Some(text), _) if !text.is_empty() => (key, text.to_owned()),
        _ => return None,
    };
    Some(fact(&program::capital(&shorten(&name.replace('_', " "), 60)), shorten(&text, 200)))
}

/// The node's newest checkpoints, which are checksums of its state at a log index. Each is compared with the other
/// nodes' checkpoints at the same index.
fn checkpoints(view: &ClusterView, node: &NodeView, report: &Report) -> Vec<CheckpointRow> {
    let newest = report.state_checksum.checkpoints.iter().rev().take(SHOWN_CHECKPOINTS);
    newest
        .map(|checkpoint| {
            let others = view
                .reporting()
                .filter(|(other, other_report)| {
                    other.address != node.address
                        && other_report.status.cluster_id == report.status.cluster_id
                })
                .filter_map(|(_, other_report)| {
                    other_report.state_checksum.checkpoints.iter().find(|c| c.index == checkpoint.index)
                });

            let mut equal = 0;
            let mut unequal = 0;
            for other in others {
                if other == checkpoint {
                    equal += 1;
                } else {
                    unequal += 1;
                }
            }

            let agreement = match (equal, unequal) {
                (0, 0) => Mark::new(Tone::Idle, "no other node has this index"),
                (equal, 0) => Mark::new(Tone::Good, format!("matches {}", counted(equal, "node"))),
                (equal, unequal) => Mark::new(
                    Tone::Bad,
                    format!("differs from {}, matches {equal}", counted(unequal, "node")),
                ),
            };
            CheckpointRow {
                index: grouped(checkpoint.index),
                checksum: checkpoint.checksum.clone(),
                log_chain: checkpoint.log_chain.clone(),
                agreement,
            }
        })
        .collect()
}
