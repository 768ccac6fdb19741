//! Says what the workers are doing while a run waits for them.
//!
//! Workers tell the leader in their heartbeats, so none of this touches the Raft log.

use crate::submit::screen::Screen;
use api::name::one_line;
use api::run::RunningBatches;
use api::worker::WorkerActivities;
use cli_base::print;
use client::Client;
use program::units::Span;
use std::time::{Duration, Instant};

/// The batches are described once no test has ended for this long. The pause then doubles, up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_secs(15);
const LONGEST_PAUSE: Duration = Duration::from_secs(240);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CALL_LIMIT: Duration = Duration::from_secs(3);
/// The most batches or workers in one description.
const MAX_LINES: usize = 8;
const MAX_LINE_CHARS: usize = 240;

/// Describes the batches of the run with this number whenever no test has ended for a while.
pub async fn describe_waits(client: &Client, run: u64, screen: &Screen) -> ! {
    loop {
        let counts = screen.counts();
        let progress = async {
            while screen.counts() == counts {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = progress => {}
            never = describe_one_wait(client, run, screen) => return never,
        }
    }
}

async fn describe_one_wait(client: &Client, run: u64, screen: &Screen) -> ! {
    let client = client.with_deadline(CALL_LIMIT);
    let began = Instant::now();
    let mut pause = FIRST_PAUSE;
    loop {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);

        let running = client.get::<RunningBatches>(&format!("/api/runs/{run}/running")).await;
        let batches = running.map(|running| running.batches).unwrap_or_default();
        if batches.is_empty() {
            // The watch knows why nothing runs, or why the cluster does not answer.
            screen.show_activity();
            continue;
        }

        // The batches that have run the longest come first.
        let lines = batches.iter().map(|batch| {
            let number = batch.task_id.rsplit('-').next().unwrap_or_default().trim_start_matches('0');
            format!("batch {number} on {}: {}", batch.worker_id, batch.test.as_deref().unwrap_or("starting"))
        });
        let heading = format!("no result for {}; now running:", Span::from(began.elapsed()));
        screen.remark(&bounded_list(heading, lines, batches.len()));
    }
}

/// Describes the workers that prepare for a run. Each is given by its id and by that of its task.
pub async fn describe_preparation(client: &Client, tasks: &[(&str, &str)]) -> String {
    let client = client.with_deadline(CALL_LIMIT);
    let describe = async |worker: &str, task_id: &str| {
        // A node of an earlier release lacks this route.
        let path = format!("/api/workers/{}/activities", program::percent_encode(worker));
        let activities: WorkerActivities = client.get(&path).await.unwrap_or_default();
        format!("{worker}: {}", activities.tasks.get(task_id).map_or("preparing", String::as_str))
    };

    let descriptions = tasks.iter().take(MAX_LINES).map(|(worker, task_id)| describe(worker, task_id));
    let lines = futures_util::future::join_all(descriptions).await;
    bounded_list("waiting for a worker to get ready:".to_owned(), lines, tasks.len())
}

/// Puts the first of `total` lines under a heading, and counts the others.
fn bounded_list(heading: String, lines: impl IntoIterator<Item = String>, total: usize) -> String {
    let mut shown = vec![heading];
    shown.extend(lines.into_iter().take(MAX_LINES).map(|line| one_line(&print::name(&line), MAX_LINE_CHARS)));
    if total > MAX_LINES {
        shown.push(format!("and {} more", print::grouped(total - MAX_LINES)));
    }
    shown.join("\n  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_batches_with_long_names_take_few_lines() {
        let names = vec!["a\n".repeat(1000); 100];

        let text = bounded_list(String::new(), names, 100);

        assert_eq!(text.lines().count(), MAX_LINES + 2);
        assert!(text.len() < (MAX_LINES + 1) * MAX_LINE_CHARS && text.ends_with("and 92 more"), "{text}");
    }
}
