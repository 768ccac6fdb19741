//! Describes the daemon's plans, by incident.

use cli_base::print;
use cli_base::style::{Palette, Tone};
use program::units::Span;
use std::collections::BTreeSet;
use triage::evidence::daemon_api::Plan;

/// How much the command prints about each plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// The state and the first piece of evidence, for `repair status`.
    Brief,
    /// The state, the next step and all evidence, for `repair plan`.
    Full,
}

/// Returns the id that the incident has on its page. A daemon of an earlier release reports only the plan's own id.
pub(super) fn incident_id(plan: &Plan) -> &str {
    plan.incident.as_deref().unwrap_or(&plan.id)
}

/// Groups plans by their incident. A daemon makes one plan for each node that it would repair.
pub(super) fn by_incident(plans: &[Plan]) -> Vec<Vec<&Plan>> {
    let mut incidents: Vec<Vec<&Plan>> = Vec::new();
    for plan in plans {
        match incidents.iter_mut().find(|known| incident_id(known[0]) == incident_id(plan)) {
            Some(known) => known.push(plan),
            None => incidents.push(vec![plan]),
        }
    }
    incidents
}

/// Describes an incident in one line: its title, nodes, age and id. `plans` must not be empty.
pub(super) fn headline(plans: &[&Plan]) -> String {
    let nodes = BTreeSet::from_iter(plans.iter().flat_map(|plan| &plan.nodes).map(String::as_str));
    let on_nodes =
        if nodes.is_empty() { String::new() } else { format!(" on {}", Vec::from_iter(nodes).join(", ")) };

    let age_ms = plans.iter().map(|plan| plan.age_ms).max().unwrap_or_default();
    let age = Span::from_millis(age_ms);

    format!("{}{on_nodes}, for {age}  [{}]", plans[0].title(), incident_id(plans[0]))
}

/// Describes an incident: its headline, the state of its repair, and the evidence.
pub(super) fn incident_lines(plans: &[&Plan], detail: Detail, palette: Palette) -> Vec<String> {
    let mut lines = vec![palette.paint(Tone::Strong, &headline(plans))];

    // A state that all plans share is printed once. Otherwise each state is prefixed with its plan's nodes.
    let is_state_shared = plans.iter().all(|plan| describe_state(plan) == describe_state(plans[0]));
    let plans_with_line = if is_state_shared { &plans[..1] } else { plans };
    for plan in plans_with_line {
        let has_prefix = !is_state_shared && !plan.nodes.is_empty();
        let nodes = if has_prefix { format!("{}: ", plan.nodes.join(", ")) } else { String::new() };
        let tone = if plan.needs_operator { Tone::Warn } else { Tone::Plain };
        lines.push(palette.paint(tone, &format!("  {nodes}{}", describe_state(plan))));
    }

    let max_facts = match detail {
        Detail::Brief => 1,
        Detail::Full => usize::MAX,
    };
    for plan in plans {
        if detail == Detail::Full
            && let Some(step) = &plan.next_step
            && !plan.why.contains(step.as_str())
        {
            lines.push(print::visible(&format!("  next step: {step}")));
        }
        for fact in plan.evidence.iter().take(max_facts) {
            lines.push(print::visible(&format!("  - {fact}")));
        }
    }
    lines
}

/// Describes how far the repair of a plan has come, and why.
///
/// The first case that applies wins: a repair in progress, a take-over, the need for an operator, containment, a wait.
fn describe_state(plan: &Plan) -> String {
    let why = &plan.why;
    if plan.standing == "allowed" {
        return format!("being repaired: {why}");
    }
    if plan.standing == "verifying" {
        return format!("being verified: {why}");
    }
    if let Some(operator) = plan.operator() {
        return match plan.gate.as_deref() {
            Some("acknowledged") => format!("taken over by {operator}"),
            _ => format!("taken over by {operator}; {why}"),
        };
    }
    if plan.needs_operator {
        return format!("needs an operator: {why}");
    }
    if plan.standing == "contained" {
        return format!("contained: {why}");
    }

    match plan.gate.as_deref() {
        // The node was stopped on purpose or repairs are paused, so the daemon is not waiting for anything.
        Some("stopped" | "brake") => why.clone(),
        Some(gate) => format!("waiting ({}): {why}", gate.replace('_', " ")),
        None => format!("waiting: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_outage_is_one_incident_with_the_id_of_its_page() {
        let plan = |node: &str, incident: Option<&str>| Plan {
            id: format!("plan-{node}"),
            incident: incident.map(str::to_owned),
            kind: "process_crash".into(),
            nodes: vec![node.into()],
            why: "paused".into(),
            needs_operator: true,
            ..Plan::default()
        };
        let plans = [plan("a", Some("crashed-a+c")), plan("b", None), plan("c", Some("crashed-a+c"))];

        let shown = by_incident(&plans)
            .into_iter()
            .map(|plans| incident_lines(&plans, Detail::Brief, Palette::Plain));
        assert_eq!(
            Vec::from_iter(shown),
            [
                ["process crash on a, c, for 0 s  [crashed-a+c]", "  needs an operator: paused"],
                ["process crash on b, for 0 s  [plan-b]", "  needs an operator: paused"],
            ]
        );
    }

    #[test]
    fn a_plan_reads_as_an_operator_would_say_it() {
        let plan = |standing: &str, gate: Option<&str>, needs_operator: bool| Plan {
            cause: None,
            id: "01J".into(),
            kind: "process_crash".into(),
            nodes: vec!["node-2".into()],
            standing: standing.into(),
            gate: gate.map(str::to_owned),
            why: "so it is".into(),
            next_step: None,
            needs_operator,
            evidence: Vec::new(),
            age_ms: 61_000,
            ..Plan::default()
        };
        assert_eq!(headline(&[&plan("denied", None, false)]), "process crash on node-2, for 1m 1s  [01J]");
        for (plan, expected) in [
            (plan("allowed", None, false), "being repaired: so it is"),
            (plan("verifying", None, false), "being verified: so it is"),
            (plan("denied", Some("quorum"), true), "needs an operator: so it is"),
            (
                Plan {
                    acknowledged: true,
                    taken_over_by: Some("ada".into()),
                    ..plan("denied", Some("budget"), true)
                },
                "taken over by ada; so it is",
            ),
            (plan("denied", Some("dry_run"), false), "waiting (dry run): so it is"),
        ] {
            assert_eq!(describe_state(&plan), expected);
        }
    }
}
