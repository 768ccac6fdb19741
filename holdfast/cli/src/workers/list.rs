//! `holdfast workers list`.
//!
//! A terminal gets the troubled workers first, a list that fits it, and the totals. A pipe gets every worker that
//! matches the filters, by id, with the state as it is on the wire.

use api::ErrorCode;
use api::outcome::{RecentOutcomes, WorkerOutcomes};
use api::pool::{PoolLoad, Pools, WaitingTasks};
use api::work::Work;
use api::worker::{ARCH_LABEL, ID_LABEL, WorkerList, WorkerRecord};
use cli_base::style::Tone;
use cli_base::{CliError, ClusterArgs, print};
use client::Client;
use program::units::Span;
use serde::de::DeserializeOwned;
use std::io::IsTerminal;
use triage::workers::{ListedWorker, StateFilter, WorkerFilter, WorkerHealth};

/// The most workers that a terminal gets without `--all`.
const TERMINAL_ROWS: usize = 30;

// Which workers are listed. A doc comment here would replace the command's help.
#[derive(Debug, Default, clap::Args)]
pub struct Choice {
    /// Only workers in this state: troubled, active, busy, draining, lost, stopped or held.
    #[arg(long, value_parser = StateFilter::parse)]
    state: Option<StateFilter>,
    /// Only the workers of this pool, such as `gpu=a100,os=linux`.
    #[arg(long)]
    pool: Option<String>,
    /// Only workers with this text in their id, host or labels. `KEY=VALUE` matches exactly that label.
    #[arg(long, value_name = "TEXT")]
    find: Vec<String>,
    /// List every worker on a terminal too, instead of the first 30.
    #[arg(long)]
    all: bool,
}

impl Choice {
    fn filter(&self) -> WorkerFilter {
        WorkerFilter {
            state: self.state,
            pool: self.pool.clone().unwrap_or_default(),
            text: self.find.join(" "),
        }
    }

    /// Puts the workers into their order, and drops those that are not printed.
    fn arrange(&self, workers: &mut Vec<&ListedWorker<'_>>, is_terminal: bool) {
        if !is_terminal {
            workers.sort_by(|one, other| one.record.worker_id.cmp(&other.record.worker_id));
        } else if !self.all {
            workers.truncate(TERMINAL_ROWS);
        }
    }
}

pub(super) async fn run(cluster: &ClusterArgs, choice: &Choice) -> Result<(), CliError> {
    let client = cluster.client()?;
    let WorkerList { workers } = client.get("/api/workers").await?;
    // `Work` has the holds, and what the cluster has found out about bad workers.
    let work: Work = get_if_supported(&client, "/api/work").await?.unwrap_or_default();
    let outcomes: WorkerOutcomes = get_if_supported(&client, "/api/work/outcomes").await?.unwrap_or_default();
    let pools: Option<Pools> = get_if_supported(&client, "/api/pools").await?;

    let all = triage::workers::list(&workers, Some(&work), Some(&outcomes), pools.as_ref());
    let filter = choice.filter();
    let mut shown = Vec::from_iter(all.iter().filter(|worker| filter.matches(worker)));
    let matching = shown.len();
    let is_terminal = !cluster.json && std::io::stdout().is_terminal();
    choice.arrange(&mut shown, is_terminal);

    if cluster.json {
        let records = Vec::from_iter(shown.iter().map(|worker| worker.record));
        print::json(
            &serde_json::json!({"workers": records, "work": work, "outcomes": outcomes.workers, "pools": pools}),
        );
        return Ok(());
    }

    if workers.is_empty() {
        print::out("no worker is registered; run `holdfast worker` on a host that can run your tasks");
    } else if shown.is_empty() {
        print::out(&format!("none of {} matches", print::counted(workers.len(), "worker")));
    } else {
        print_workers(&shown, is_terminal);
    }
    if shown.len() < matching {
        let hidden = print::grouped(matching - shown.len());
        print::out(&format!(
            "and {hidden} more; list them with --all, or choose with --state, --pool or --find"
        ));
    }

    let mut notes = notes_on_workers(&shown, &work, is_terminal);
    notes.extend(notes_on_holds(&workers, &work));
    print_paragraph(&notes);

    // The totals come last, where a long list does not push them off the screen.
    if is_terminal && !workers.is_empty() {
        pools.iter().for_each(print_pools);
        print_paragraph(&totals(&all, pools.as_ref()));
    }
    Ok(())
}

/// Fetches a document. `None` if the node is of an earlier release that lacks the route.
async fn get_if_supported<T: DeserializeOwned>(client: &Client, path: &str) -> Result<Option<T>, CliError> {
    match client.get::<T>(path).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

/// Prints the lines after an empty one, if there are any.
fn print_paragraph(lines: &[String]) {
    let mut separator = "\n";
    for line in lines {
        print::out(&format!("{separator}{}", print::visible(line)));
        separator = "";
    }
}

fn print_workers(workers: &[&ListedWorker<'_>], is_terminal: bool) {
    let rows = workers.iter().map(|worker| (tone(worker.health), row(worker, is_terminal)));
    let state_column = 1;
    print::table_of_states(
        ["WORKER", "STATE", "SLOTS", "HOST", "LABELS AND RESOURCES", "RECENT OUTCOMES"],
        state_column,
        rows,
    );
}

fn tone(health: WorkerHealth) -> Tone {
    match health {
        WorkerHealth::InService => Tone::Good,
        WorkerHealth::Bad | WorkerHealth::Held | WorkerHealth::Failing | WorkerHealth::Draining => Tone::Warn,
        WorkerHealth::Lost => Tone::Bad,
        WorkerHealth::Replaced | WorkerHealth::Stopped => Tone::Plain,
    }
}

fn row(worker: &ListedWorker<'_>, is_terminal: bool) -> [String; 6] {
    let record = worker.record;
    // The table leaves out the labels that a worker adds itself, except for an architecture that differs from ours.
    let is_shown = |key: &str, value: &str| match key {
        ID_LABEL | api::tree::LABEL | api::variables::LABEL => false,
        ARCH_LABEL => value != std::env::consts::ARCH,
        _ => true,
    };
    let labels = record
        .labels
        .iter()
        .filter(|(key, value)| is_shown(key, value))
        .map(|(key, value)| format!("{key}={value}"));
    let resources = record.resources.iter().map(|(name, amount)| format!("{name}={amount}"));
    let state = if is_terminal { worker.state_in_words() } else { record.state.as_str() };
    [
        record.worker_id.clone(),
        state.to_owned(),
        format!("{} of {}", record.running, record.slots),
        print::or_dash(record.host.as_ref()),
        Vec::from_iter(labels.chain(resources)).join(","),
        print::or_dash(worker.recent.map(RecentOutcomes::in_words)),
    ]
}

/// Says why workers are held or count as bad, and then gives their last errors.
fn notes_on_workers(workers: &[&ListedWorker<'_>], work: &Work, is_terminal: bool) -> Vec<String> {
    let mut notes = Vec::new();
    for worker in workers {
        let id = &worker.record.worker_id;
        notes.extend(work.remark_on(worker.record).map(|remark| format!("{id}: {remark}")));
        // On a terminal, the worker's state says so.
        if worker.health == WorkerHealth::Replaced && !is_terminal {
            notes.push(format!("{id}: replaced by another worker"));
        }
    }
    notes.extend(workers.iter().filter_map(|worker| note_on_last_error(worker)));
    notes
}

fn note_on_last_error(worker: &ListedWorker<'_>) -> Option<String> {
    let recent = worker.recent?;
    let error = recent.last_error.as_ref()?;
    let age = Span::from_millis(recent.last_error_ago_ms?);
    Some(format!("{}: last error, {age} ago: {error}", worker.record.worker_id))
}

/// Names the held workers that are not registered, and says if the automatic hold is off.
fn notes_on_holds(workers: &[WorkerRecord], work: &Work) -> Vec<String> {
    let mut notes = Vec::new();
    for id in &work.held_by_operator {
        let is_registered = workers.iter().any(|worker| worker.worker_id == *id);
        if !is_registered {
            notes.push(format!("{id}: not registered; it will be held when it returns"));
        }
    }

    if work.automatic_hold_off {
        notes.push("the automatic hold is off".to_owned());
    }
    notes
}

/// Prints a table of the pools. A single pool would only repeat the totals.
fn print_pools(pools: &Pools) {
    if pools.pools.len() < 2 {
        return;
    }

    let row = |(name, load): (&String, &PoolLoad)| {
        let waiting = &load.waiting_for_slot;
        let for_slot = if waiting.tasks == 0 { "-".to_owned() } else { tasks_and_time(waiting) };
        [print::name(name), print::grouped(load.workers as usize), slots(load), for_slot]
    };
    print::out("");
    print::table(["POOL", "IN SERVICE", "SLOTS", "WAITING FOR A SLOT"], pools.pools.iter().map(row));
}

fn slots(load: &PoolLoad) -> String {
    format!("{} of {}", print::grouped(load.used_slots as usize), print::grouped(load.slots as usize))
}

fn tasks_and_time(waiting: &WaitingTasks) -> String {
    let longest = Span::from_millis(waiting.longest_ms);
    format!("{}, up to {longest}", print::counted(waiting.tasks as usize, "task"))
}

/// A line on all workers, whatever the filters, and one for each reason why tasks wait.
fn totals(all: &[ListedWorker<'_>], pools: Option<&Pools>) -> Vec<String> {
    let mut load = PoolLoad::default();
    for ListedWorker { record, health, .. } in all {
        load.add_worker(record.state, record.slots, record.running, *health == WorkerHealth::Replaced);
    }
    let mut lines = vec![format!(
        "{}: {} in service, {} troubled; {} slots in use",
        print::counted(all.len(), "worker"),
        print::grouped(load.workers as usize),
        print::grouped(all.iter().filter(|worker| worker.health.is_troubled()).count()),
        slots(&load),
    )];

    let Some(pools) = pools else { return lines };
    for (why, waiting) in [
        ("for a slot", &pools.total.waiting_for_slot),
        ("although slots are free", &pools.total.waiting_otherwise),
        ("for a requirement that no worker meets", &pools.unmet),
    ] {
        if let Some(requirement) = &waiting.requirement {
            lines
                .push(format!("waiting {why}: {} (the oldest needs {requirement})", tasks_and_time(waiting)));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    /// 1,000 workers, of which the last two are lost.
    fn fleet() -> Vec<WorkerRecord> {
        let worker = |n: usize| {
            let state = if n < 998 { "active" } else { "lost" };
            json!({
                "worker_id": format!("w{n:03}"), "state": state, "slots": 2, "running": 1, "types": [],
                "resources": {}, "labels": {}, "registered_at": "2026-09-21T13:00:01Z",
            })
        };
        from_value((0..1_000).map(worker).collect()).unwrap()
    }

    #[test]
    fn only_a_terminal_gets_a_short_list_with_the_troubled_first() {
        let workers = fleet();
        let all = triage::workers::list(&workers, None, None, None);
        let arranged = |choice: Choice, is_terminal: bool| {
            let mut shown = Vec::from_iter(&all);
            choice.arrange(&mut shown, is_terminal);
            (shown.len(), shown[0].record.worker_id.clone())
        };

        assert_eq!(arranged(Choice::default(), true), (TERMINAL_ROWS, "w998".to_owned()));
        assert_eq!(arranged(Choice { all: true, ..Choice::default() }, true), (1_000, "w998".to_owned()));
        assert_eq!(arranged(Choice::default(), false), (1_000, "w000".to_owned()));
    }

    #[test]
    fn a_replaced_worker_is_no_trouble_and_keeps_its_state_in_a_pipe() {
        let workers = fleet();
        let pools: Pools = from_value(json!({"replaced_workers": ["w999"]})).unwrap();
        let all = triage::workers::list(&workers, None, None, Some(&pools));
        let replaced = all.last().unwrap();

        assert_eq!(row(replaced, true)[1], "lost, replaced");
        assert_eq!(row(replaced, false)[1], "lost");
        assert_eq!(
            totals(&all, None),
            ["1,000 workers: 998 in service, 1 troubled; 998 of 1,996 slots in use"]
        );
    }
}
