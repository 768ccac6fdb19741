//! Translates the texts of a node up to release 0.2.0: its report, its refusals and its log lines.

use crate::evidence::storage;
use api::access::TokenRefusal;
use api::admin::IntegrityCheck;
use api::cluster::{LogLine, PartHealth, Report, Status};
use api::condition::Stated;
use api::integrity::{CheckOutcome, CheckResult, is_out_of_memory};
use api::report::{FullReport, LinkFault, LogEvent, NodeFacts, ReachedLimit};
use api::service::{Reason, Service};
use serde::Deserialize;
use serde_json::{Value, json};

/// Splits the answer of a node of any release into its report and its facts, deriving the facts if it sent none. This
/// is for commands that ask one node directly.
pub fn report(mut full: FullReport) -> (Report, NodeFacts) {
    let facts = full.facts.take();
    let service = full.service.take();
    let stated = full.stated.take();

    let mut report = Report::from(full);
    let mut facts = facts.unwrap_or_else(|| node_facts(&mut report, service.as_ref(), stated.as_ref()));
    facts.bound();
    (report, facts)
}

/// Derives the facts for a report that came without facts. Also completes the report's free-form details.
pub(in crate::evidence) fn node_facts(
    report: &mut Report,
    service: Option<&Service>,
    stated: Option<&Stated>,
) -> NodeFacts {
    let mut facts = NodeFacts::default();

    // Classify the error of each link, and cut the manual's URL off its end.
    for peer in &mut report.status.peers {
        let Some(error) = &mut peer.error else { continue };
        facts.link_faults.extend(link_fault(error).map(|fault| (peer.node_id.clone(), fault)));
        error.truncate(program::without_manual_link(error).len());
    }

    facts.fork = report.status.role_detail.clone().filter(|why| why.contains("this node's log has forked"));

    if let Some(service) = service {
        add_service_facts(&mut facts, service, stated);
    }

    let status = &report.status;
    facts.start_fault = start_fault(status).map(str::to_owned);
    facts.metrics_fault =
        status.warnings.iter().find(|text| text.starts_with("no metrics are served")).cloned();
    facts.lost_log_instruction = status
        .role_detail
        .as_ref()
        .and_then(|text| Some(text[text.rfind("Take a backup first")?..].to_owned()));

    let waiting = &report.unplaceable;
    facts.lacks_any_worker =
        !waiting.is_empty() && waiting.iter().all(|tasks| tasks.why.ends_with("no worker is running"));

    for difference in &report.config_differs {
        let node_before = |ending: &str| difference.strip_suffix(ending).map(str::to_owned);
        facts.unconfigured_members.extend(node_before(" is a member, but not configured"));
        facts.configured_non_members.extend(node_before(" is configured, but not a member"));
    }

    for part in [&mut report.log, &mut report.db] {
        part.details.get_mut("integrity").into_iter().for_each(add_check_outcome);
    }
    add_database_flags(&mut report.db);
    facts.state_check = report.state_checksum.integrity.as_mut().map(classify_and_trim_check);
    facts
}

/// Adds the quota and the limits at which the node refuses work.
fn add_service_facts(facts: &mut NodeFacts, service: &Service, stated: Option<&Stated>) {
    let mut obstacles = service.cannot_persist.iter().chain(&service.refuses);
    let full_disk = obstacles.find(|obstacle| obstacle.reason == Reason::DiskFull);
    facts.exceeds_quota = full_disk.is_some_and(|it| it.detail.to_lowercase().contains("quota exceeded"));

    let refusal = service.refuses.as_ref().filter(|obstacle| obstacle.reason == Reason::TaskLimit);
    let flood = stated.and_then(|stated| stated.work.flood.as_ref());
    // A flood is a period in which the queue of unfinished tasks is at its limit.
    let limit = refusal.map(|obstacle| &obstacle.detail).or(flood.map(|flood| &flood.limit));
    facts.refusing_limit = limit.and_then(|text| reached_limit(text));
    facts.last_error_limit = service.last_error.as_deref().and_then(reached_limit);
}

/// Classifies the error of a link to a peer.
fn link_fault(error: &str) -> Option<LinkFault> {
    if error.contains("cluster secret") {
        return Some(LinkFault::SecretDiffers);
    }
    if error.contains("failed to lookup address") {
        return Some(LinkFault::NameUnresolved);
    }
    if let Some((_, node)) = error.split_once(" answers as node ") {
        return Some(LinkFault::OtherNode { node: node.to_owned() });
    }
    program::certificate_fault(error).map(|fault| LinkFault::Certificate { fault })
}

/// The limit in a refusal such as `9 of 9 unfinished tasks (setting unfinished_tasks)`.
fn reached_limit(refusal: &str) -> Option<ReachedLimit> {
    let (before, after) = refusal.split_once("(setting ")?;
    let value = before.rsplit(' ').find_map(|word| word.parse().ok())?;
    Some(ReachedLimit::new(after.split_once(')')?.0, value))
}

/// The error that would keep the node from starting again, if one of its warnings names such an error.
fn start_fault(status: &Status) -> Option<&str> {
    status.warnings.iter().find_map(|warning| {
        let rest = warning.strip_prefix(&status.node_id)?.strip_prefix(" would not start again")?;
        Some(rest.split_once(": ")?.1)
    })
}

/// Adds `writable`, and for releases up to 0.1.1 `damaged`, to a database's details. Both are left out if false.
fn add_database_flags(database: &mut PartHealth) {
    if database.details.get("detail").is_some_and(|detail| detail == "accepting writes") {
        database.details.insert("writable".into(), true.into());
    }
    if database.details.contains_key("damaged") {
        return;
    }

    // The database is damaged if the reason why it takes no writes says so, or if its last check proves it.
    let fault = storage::write_fault(database);
    let names_damage = fault.is_some_and(|fault| fault.contains(" is damaged (") && !is_out_of_memory(fault));
    // In those releases, a check also fails whenever the database takes no writes, and then just repeats that fault. Such
    // a failure does not prove damage.
    let is_proof = |result: CheckResult| {
        result.outcome() == CheckOutcome::Damaged
            && fault.is_none_or(|fault| !result.check.detail.starts_with(fault))
    };
    if names_damage || storage::last_check(database).is_some_and(is_proof) {
        database.details.insert("damaged".into(), true.into());
    }
}

/// Adds the `outcome` to the JSON of a check, which releases up to 0.1.1 leave out.
fn add_check_outcome(json: &mut Value) {
    if json.get("outcome").is_none()
        && let Ok(mut check) = IntegrityCheck::deserialize(&*json)
    {
        let outcome = classify_and_trim_check(&mut check);
        *json = json!(CheckResult::new(check, outcome));
    }
}

/// How a check ended. If the check could not run, this also removes the advice to rebuild from its detail, because old
/// releases added that advice to every failure.
fn classify_and_trim_check(check: &mut IntegrityCheck) -> CheckOutcome {
    if !check.detail.starts_with("skipped") && !is_out_of_memory(&check.detail) {
        return if check.sound { CheckOutcome::Sound } else { CheckOutcome::Damaged };
    }

    if let Some(advice) = check.detail.find("; to rebuild it") {
        check.detail.truncate(advice);
    }
    CheckOutcome::CouldNotRun
}

/// The answer to an admin call, with an outcome for each check in it.
pub fn admin_answer(mut answer: Value) -> Value {
    let checks = answer.get_mut("parts").and_then(Value::as_array_mut);
    checks.into_iter().flatten().for_each(add_check_outcome);
    answer
}

/// The name of the operation that is still running, parsed from the refusal of an admin call. Later releases send it in
/// the header [`api::STILL_RUNNING`].
pub fn still_running(refusal: &str) -> Option<&str> {
    Some(refusal.strip_prefix('`')?.split_once("` is still running")?.0)
}

/// Why a node refused a token, parsed from an answer with status 401. Later releases send it in the header
/// [`api::TOKEN_REFUSAL`]. Returns `None` if the answer is not a node's, as when a proxy wants a login.
pub(crate) fn token_refusal(refusal: &str) -> Option<TokenRefusal> {
    if refusal.contains("this cluster requires a token") {
        return Some(TokenRefusal::Missing);
    }
    if refusal.contains("not signed with this cluster's secret") {
        return Some(TokenRefusal::Signature);
    }
    refusal.contains("the token ").then_some(TokenRefusal::Invalid)
}

/// Adds the field that names the line's [`LogEvent`], if the line's message is that of such an event.
pub fn log_line(mut line: LogLine) -> LogLine {
    let event = match line.message.as_str() {
        "this node repaired itself" => LogEvent::SelfRepair,
        "an operator gave up missing history" => LogEvent::LossAccepted,
        _ => return line,
    };
    line.fields.entry(LogEvent::FIELD.into()).or_insert_with(|| event.as_str().into());
    line
}
