//! Writers that submit tasks and record the outcome of each submission.
//!
//! Each submission ends in one of three ways. An *acknowledged* task must stay in the cluster for ever. A *refused*
//! task must not be in the cluster. A task whose outcome is *unknown* may or may not be there.

use api::ErrorCode;
use api::task::{NewTask, Submitted};
use client::{Client, ClientError, Repeat};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Tasks that one writer submits at most.
const MAX_TASKS_PER_WRITER: u64 = 100_000;

/// The ids of the submitted tasks, by the outcome of their submission.
#[derive(Debug, Default)]
pub struct WriteOutcomes {
    /// Acknowledged: the id, and the log index that the answer named.
    pub acknowledged: Vec<(String, u64)>,
    /// Writes whose outcome is unknown.
    pub unknown: Vec<String>,
    /// Refused, with the reason.
    pub refused: Vec<(String, String)>,
}

/// A group of running writers. Dropping it stops them.
pub struct Writers {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    /// When each acknowledgement came.
    moments: Arc<Mutex<Vec<Instant>>>,
    handles: Vec<JoinHandle<WriteOutcomes>>,
}

impl Writers {
    /// Starts `count` writers that each submit at most one task every `pace`.
    ///
    /// `make` builds a task from its sequence number, and the writer then sets the task's id. Each writer has its own
    /// client, so that a writer that waits for a dead leader does not delay the others.
    pub fn start(
        addresses: &[String],
        count: usize,
        pace: Duration,
        make: impl Fn(u64) -> NewTask + Send + Sync + 'static,
    ) -> Result<Writers, ClientError> {
        Writers::with_deadline(Duration::from_secs(5), addresses, count, pace, make)
    }

    /// Starts `count` writers, each of which submits a task every `pace` and gives up on it after `deadline`.
    pub fn with_deadline(
        deadline: Duration,
        addresses: &[String],
        count: usize,
        pace: Duration,
        make: impl Fn(u64) -> NewTask + Send + Sync + 'static,
    ) -> Result<Writers, ClientError> {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let moments = Arc::new(Mutex::new(Vec::new()));
        let make = Arc::new(make);
        // The ids get a random prefix, so that they differ from those of earlier writers on the same cluster.
        let prefix = rand::random::<u32>();

        let mut handles = Vec::new();
        for writer in 0..count {
            let client = Client::new(addresses.to_vec())?.with_deadline(deadline);
            let stop = stop.clone();
            let acknowledged = acknowledged.clone();
            let make = make.clone();
            let moments = moments.clone();
            handles.push(tokio::spawn(async move {
                let mut outcomes = WriteOutcomes::default();
                let mut tick = tokio::time::interval(pace);
                tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
                for number in 0..MAX_TASKS_PER_WRITER {
                    tick.tick().await;
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }

                    let id = format!("w{prefix:08x}-{writer}-{number}");
                    let task = NewTask { task_id: Some(id.clone()), ..make(number) };
                    if outcomes.record(id, client.post("/api/tasks", &task, Repeat::Never).await) {
                        acknowledged.fetch_add(1, Ordering::Relaxed);
                        if let Ok(mut moments) = moments.lock() {
                            moments.push(Instant::now());
                        }
                    }
                }
                outcomes
            }));
        }
        Ok(Writers { stop, acknowledged, moments, handles })
    }

    /// How many submissions were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// When each acknowledgement came, in order.
    pub fn moments(&self) -> Vec<Instant> {
        let mut moments = self.moments.lock().map(|m| m.clone()).unwrap_or_default();
        moments.sort();
        moments
    }

    /// Counts acknowledged writes, for an outside observer.
    pub fn counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.acknowledged)
    }

    /// Lets the writers finish their current submission, and returns all outcomes.
    pub async fn finish(mut self) -> WriteOutcomes {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = WriteOutcomes::default();
        for handle in self.handles.drain(..) {
            if let Ok(outcomes) = handle.await {
                all.acknowledged.extend(outcomes.acknowledged);
                all.unknown.extend(outcomes.unknown);
                all.refused.extend(outcomes.refused);
            }
        }
        all
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl WriteOutcomes {
    /// Records the outcome of one submission. Returns true if it was acknowledged.
    pub fn record(&mut self, id: String, answer: Result<Submitted, ClientError>) -> bool {
        match answer {
            Ok(submitted) => {
                self.acknowledged.push((id, submitted.index));
                return true;
            }
            Err(ClientError::Problem(problem))
                if problem.code != ErrorCode::UnknownOutcome && problem.code != ErrorCode::Internal =>
            {
                self.refused.push((id, problem.to_string()));
            }
            Err(error @ (ClientError::Unreachable { .. } | ClientError::NoAddress)) => {
                self.refused.push((id, error.to_string()));
            }
            // After a broken connection, an unreadable answer or an internal error, the cluster may have stored the
            // task.
            Err(_) => self.unknown.push(id),
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::Problem;

    #[test]
    fn every_answer_is_sorted_by_what_may_have_happened() {
        let mut outcomes = WriteOutcomes::default();
        let problem = |code| Err(ClientError::Problem(Problem::new(code, "")));
        assert!(outcomes.record("a".into(), Ok(Submitted { task_id: "a".into(), index: 7 })));
        for (id, answer) in [
            ("b", problem(ErrorCode::NoLeader)),
            ("c", problem(ErrorCode::UnknownOutcome)),
            ("d", Err(ClientError::UnknownOutcome { address: "x".into(), why: "reset".into() })),
            ("e", Err(ClientError::Malformed { address: "x".into(), why: "cut".into() })),
            ("f", problem(ErrorCode::Internal)),
        ] {
            assert!(!outcomes.record(id.into(), answer));
        }
        assert_eq!(outcomes.acknowledged, [("a".to_owned(), 7)]);
        assert_eq!(outcomes.refused.len(), 1);
        assert_eq!(outcomes.unknown, ["c", "d", "e", "f"]);
    }
}
