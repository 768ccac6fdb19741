//! The leader's periodic review of its workers, which *holds* bad workers: it takes them out of service.
//!
//! Invariant: a change of holds is proposed only after the log has reached the machine version that supports holds.
//! A node of an earlier release could not decode the entry.

use super::Dispatch;
use api::work::{MAX_NAMED_WORKERS, Work};
use coordinator_core::command::Command;
use coordinator_core::machine::Survey;
use coordinator_core::machine::version::HOLDS_SINCE;
use coordinator_core::work_health::{Review, Reviewer};
use coordinator_node::NodeError;
use coordinator_store::Store;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The shortest pause between two reviews.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
/// With thousands of workers, a review is slow. The pause after a review is this many times as long as the review.
const PAUSE_FACTOR: u32 = 50;
/// The longest pause between two reviews.
const LONGEST_INTERVAL: Duration = Duration::from_secs(5);
/// Why a bad worker is not held while the previous release's database is kept.
const HOLD_PREVENTS_DOWNGRADE: &str =
    "a hold would rule out a return to the previous release; `holdfast workers auto-hold on` accepts that";

/// Why the cluster can't hold workers now.
#[derive(Debug, thiserror::Error)]
pub enum HoldsUnavailable {
    #[error("holds need every member to run this release: upgrade or start {}", .0.join(", "))]
    Members(Vec<String>),
    #[error(transparent)]
    Node(#[from] NodeError),
}

impl Dispatch {
    /// Postpones automatic holds for as long as this store keeps the previous release's database. A hold would rule
    /// out a return to that release.
    pub fn postpone_holds_while_downgrade_is_possible(&self, store: &Arc<Store>) {
        self.inner.store.get_or_init(|| Arc::downgrade(store));
    }

    /// The current holds and the bad workers. On the leader, this includes what the last review found.
    pub fn work(&self) -> Work {
        let mut work = self.node().machine().holds();
        let Work { mut bad_workers, stall, backlog, mismatch, .. } = self.inner.reviewed.lock().clone();

        // Add the bad workers that the review has found, unless they are held and so are listed already.
        bad_workers.retain(|bad| work.bad_workers.iter().all(|held| held.worker_id != bad.worker_id));
        work.bad_workers.append(&mut bad_workers);

        // Add the workers that fail every task while another worker is lost.
        let mut stand_ins = self.node().machine().failing_stand_ins();
        stand_ins.retain(|bad| work.bad_workers.iter().all(|named| named.worker_id != bad.worker_id));
        work.bad_workers.append(&mut stand_ins);

        // Confirmed workers come first, so that they are the last to be left out.
        work.bad_workers.sort_by_key(|bad| !bad.confirmed);
        work.bad_workers.truncate(MAX_NAMED_WORKERS);
        Work { stall, backlog, mismatch, ..work }
    }

    /// Records that a worker is making progress in preparing a project's files, so that it is not taken for stalled.
    pub fn worker_is_preparing(&self, worker_id: &str) {
        let log_ms = self.node().machine().log_ms();
        let now_log_ms = self.now_log_ms(log_ms);
        self.inner.preparing.lock().insert(worker_id.to_owned(), now_log_ms);
    }

    /// Records in `survey`, the input of a review, which workers are preparing files. Forgets the workers that the
    /// state machine has forgotten.
    fn add_preparing_workers(&self, survey: &mut Survey) {
        let mut preparing = self.inner.preparing.lock();
        preparing.retain(|worker_id, _| survey.has_worker(worker_id));
        for (worker_id, at_ms) in preparing.iter() {
            survey.note_preparing(worker_id, *at_ms);
        }
    }

    /// Raises the cluster's machine version to the one that has holds, unless it is there already.
    pub async fn enable_holds(&self) -> Result<(), HoldsUnavailable> {
        if self.must_raise_version()? {
            self.node().propose(Command::RaiseVersion { to: HOLDS_SINCE }).await?;
        }
        Ok(())
    }

    /// Whether the machine version is too low for holds. Fails if it is, and some member does not support holds.
    fn must_raise_version(&self) -> Result<bool, HoldsUnavailable> {
        if self.node().machine().version() >= HOLDS_SINCE {
            return Ok(false);
        }
        let behind = self.node().members_before(HOLDS_SINCE);
        if behind.is_empty() { Ok(true) } else { Err(HoldsUnavailable::Members(behind)) }
    }

    /// Reviews the workers for as long as this node leads.
    pub(super) async fn review_workers(&self) {
        let mut reviewer = Reviewer::default();
        loop {
            let must_raise = self.must_raise_version();
            // The first hold raises the machine version, which rules out a return to the previous release. Only
            // then does it matter whether the store still keeps that release's database.
            let store = if matches!(must_raise, Ok(true)) {
                self.inner.store.get().and_then(Weak::upgrade)
            } else {
                None
            };
            let why_unavailable = must_raise.err().map(|why| why.to_string());
            let log_ms = self.node().machine().log_ms();
            let now_log_ms = self.now_log_ms(log_ms);

            let started = Instant::now();
            let mut survey = self.node().machine().survey(now_log_ms, reviewer.endings_seen());
            self.add_preparing_workers(&mut survey);

            // The review runs on another thread, because this task also assigns tasks and expires leases.
            let reviewing = tokio::task::spawn_blocking(move || {
                let can_downgrade = store.is_some_and(|store| store.original().is_some());
                let why_postponed = can_downgrade.then_some(HOLD_PREVENTS_DOWNGRADE);
                let why_no_holds = why_unavailable.as_deref().or(why_postponed);
                let review = reviewer.review(&survey, why_no_holds);
                (review, reviewer)
            });
            let Ok((Review { changes, work }, returned)) = reviewing.await else { return };
            reviewer = returned;

            let pause = (started.elapsed() * PAUSE_FACTOR).clamp(REVIEW_INTERVAL, LONGEST_INTERVAL);
            *self.inner.reviewed.lock() = work;
            if !changes.is_empty() && self.enable_holds().await.is_ok() {
                for change in changes {
                    self.log(Command::ChangeHolds { change }).await;
                }
            }
            tokio::time::sleep(pause).await;
        }
    }
}
