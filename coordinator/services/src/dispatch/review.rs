//! The leader's periodic review of its workers. A *bad* worker does worse than the others, and the review *holds* it:
//! it takes the worker out of service.
//!
//! Holds need the state machine's version (the *machine version*) to be at least `HOLDS_SINCE`. If the version is lower,
//! the first hold raises it. After that, the cluster can't go back to a release before 0.2.0.
//!
//! Invariant: a change of holds is proposed only after the machine version supports holds. A node of an earlier release
//! could not decode the entry.

use super::Dispatch;
use api::work::{BadWorker, MAX_NAMED_WORKERS, Work};
use coordinator_core::command::Command;
use coordinator_core::machine::Survey;
use coordinator_core::machine::version::HOLDS_SINCE;
use coordinator_core::scheduler::Offer;
use coordinator_core::work_health::{self, Review};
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

/// Whether the machine version supports holds.
enum HoldSupport {
    Enabled,
    /// The first hold would raise the version. The store knows whether a downgrade is still possible.
    AfterRaisingVersion {
        store: Option<Arc<Store>>,
    },
    /// The version can't be raised.
    Unavailable {
        why: String,
    },
}

impl HoldSupport {
    /// Why the review must not hold workers. `None` if it may. This can block on the disk.
    fn why_no_holds(self) -> Option<String> {
        match self {
            HoldSupport::Enabled => None,
            HoldSupport::AfterRaisingVersion { store } => {
                // A downgrade is possible for as long as the store keeps the previous release's database.
                let can_downgrade = store.is_some_and(|store| store.original().is_some());
                can_downgrade.then(|| HOLD_PREVENTS_DOWNGRADE.to_owned())
            }
            HoldSupport::Unavailable { why } => Some(why),
        }
    }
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
        let Work { bad_workers: found_by_review, stall, backlog, mismatch, .. } =
            self.inner.reviewed.lock().clone();

        // So far, only the held workers are listed. Add the bad workers that the review has found but not held.
        add_unlisted(&mut work.bad_workers, found_by_review);

        // Add the *stand-ins*, the workers that remain while others are lost, if none of them can start its tasks.
        let stand_ins = self.node().machine().failing_stand_ins();
        add_unlisted(&mut work.bad_workers, stand_ins);

        // A worker is *confirmed* as bad once its tasks can't be to blame. Confirmed workers come first, so that they
        // are the last to be cut from the list.
        work.bad_workers.sort_by_key(|bad| !bad.confirmed);
        work.bad_workers.truncate(MAX_NAMED_WORKERS);
        Work { stall, backlog, mismatch, ..work }
    }

    pub(super) fn mark_workers_that_spoil_runs(&self, offers: &mut [Offer]) {
        let held = self.inner.tried_with_tests.lock();
        for offer in offers {
            offer.spoils_runs = held.contains(&offer.worker_id);
        }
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

    fn hold_support(&self) -> HoldSupport {
        match self.must_raise_version() {
            Ok(false) => HoldSupport::Enabled,
            Ok(true) => {
                HoldSupport::AfterRaisingVersion { store: self.inner.store.get().and_then(Weak::upgrade) }
            }
            Err(why) => HoldSupport::Unavailable { why: why.to_string() },
        }
    }

    /// Reviews the workers for as long as this node leads.
    pub(super) async fn review_workers(&self) {
        loop {
            let hold_support = self.hold_support();
            let log_ms = self.node().machine().log_ms();
            let now_log_ms = self.now_log_ms(log_ms);

            let started = Instant::now();
            let mut survey = self.node().machine().survey(now_log_ms);
            self.add_preparing_workers(&mut survey);

            // The review runs on another thread, because this task also assigns tasks and expires leases.
            let dispatch = self.clone();
            let reviewing = tokio::task::spawn_blocking(move || {
                let why_no_holds = hold_support.why_no_holds();
                work_health::review(&survey, &mut dispatch.current_outcomes(), why_no_holds.as_deref())
            });
            let Ok(Review { changes, mut work, held_for_runs, tried_with_tests }) = reviewing.await else {
                return;
            };

            let pause = (started.elapsed() * PAUSE_FACTOR).clamp(REVIEW_INTERVAL, LONGEST_INTERVAL);
            *self.inner.tried_with_tests.lock() = tried_with_tests;
            work.bad_workers.extend(held_for_runs);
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

/// Appends those of `candidates` that are not in `listed` yet.
fn add_unlisted(listed: &mut Vec<BadWorker>, mut candidates: Vec<BadWorker>) {
    candidates.retain(|candidate| listed.iter().all(|bad| bad.worker_id != candidate.worker_id));
    listed.append(&mut candidates);
}
