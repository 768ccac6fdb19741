//! The scheduler: which ready task goes to which worker.
//!
//! The highest priority always goes first. At equal priority, runs take turns: the next task comes from the run
//! with the fewest assigned tasks, so that three tests don't wait behind three thousand. A tie goes to the run that
//! was served longest ago, so that every run advances when there are more runs than slots. All tasks without a run
//! count as one run. Within a run, tasks go in order of submission.
//!
//! A task's requirements are never relaxed. If no worker that asks for work meets them, the task waits and later
//! tasks go ahead. To spread the load, a task goes to the suitable worker with the most free slots. Among equals,
//! one that has lately run the same project goes first, because it need not fetch the files.
//!
//! Terms in this file:
//!
//! - A *seat* is a worker that asks for work, with the slots that it has left in this plan.
//! - A *demand* is what a task requires of a worker: its type, labels and resources.
//! - A task's [`Terms`] are further requirements that come from its earlier attempts: that it must run alone, or should
//!   avoid the workers that have *tried* it.
//! - A *class* is the ready tasks with the same demand and terms.
//! - A *lane* is the tasks of one run within a class, and its *head* is its first task. (A project's lanes of serial
//!   tests are unrelated.)
//! - A *throttled* worker gets few tasks because it fails to start them. A *held* worker was taken out of service, by
//!   an operator or automatically. A *trial* is a single task that shows whether such a worker works again.
//!
//! The scheduler examines only the heads. So a class that no seat can take is cheap to skip, however many tasks it
//! has.
//!
//! A task that must run alone needs an empty worker, but under a steady load no worker is ever empty. So one worker
//! is *kept free* for the first such task: the seat whose tasks reach their time limits first. That worker gets
//! nothing new until it is empty, unless a more urgent task could run there.
//!
//! A task that failed on one worker goes to another worker first, because a host that fails fast would otherwise
//! get most of the work. If the other workers stay busy for too long, the task may return to the first worker. A
//! task that could not be started at all also waits for workers that are lost.
//!
//! A worker that is throttled or under an automatic hold gets one task when its next trial is due, and is then
//! served before all other workers. A held worker also gets the tasks that ask for it by id.
//!
//! A worker that is limited to a label gets only the tasks that require this label, and no other task waits for it.
//!
//! The plan is only a proposal. The machine checks every pair again when it applies the `Assign`.

use crate::machine::fleet::Fleet;
use crate::machine::{Demand, Lane, Machine, Terms, Worker};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// How long a task that failed on one worker waits for a different worker.
const OTHERS_FIRST_MS: u64 = 30_000;
/// How long a task waits for a different worker if a worker could not run it at all. That worker probably still
/// can't.
const OTHERS_ONLY_MS: u64 = 600_000;

/// The rank of a throttled or held worker, which is served before all others.
const TRIAL_RANK: u32 = u32::MAX;
/// The rank of a worker that is served after all others.
const LAST_RANK: u32 = 0;

/// A worker that asks for work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub worker_id: String,
    /// How many tasks it asks for.
    pub slots: u32,
    /// Whether the worker has spoilt test runs. Only a batch of tests can then be its trial, because other tasks would
    /// pass and lift its hold.
    pub spoils_runs: bool,
}

impl Offer {
    pub fn new(worker_id: String, slots: u32) -> Offer {
        Offer { worker_id, slots, spoils_runs: false }
    }
}

/// A worker that asks for work, with what this plan has already promised it.
struct Seat<'a> {
    /// Its position in the plan's list of seats, which is sorted by worker id.
    index: usize,
    worker: &'a Worker,
    /// How many more tasks the worker may get in this plan.
    slots: u32,
    /// Whether the worker runs no task, and has been promised none.
    empty: bool,
    /// See [`Offer::spoils_runs`].
    spoils_runs: bool,
    /// The amount of each resource that the promised tasks need.
    promised: BTreeMap<&'a str, u64>,
}

impl<'a> Seat<'a> {
    /// Whether enough resources are left for `demand`. A task that must run `alone` also needs an empty seat.
    fn can_take(&self, demand: &Demand, alone: bool) -> bool {
        (self.empty || !alone)
            && demand.resources.iter().all(|(name, amount)| {
                let promised = self.promised.get(name.as_str()).copied().unwrap_or(0);
                self.worker.free_resource(name).saturating_sub(promised) >= *amount
            })
    }

    /// Reserves a slot and resources for one task. A task that must run `alone` takes all slots.
    fn promise(&mut self, demand: &'a Demand, alone: bool) {
        self.slots = if alone { 0 } else { self.slots - 1 };
        self.empty = false;
        for (name, amount) in &demand.resources {
            let promised = self.promised.entry(name).or_default();
            *promised = promised.saturating_add(*amount);
        }
    }
}

/// A seat's place in the order in which seats are tried: the highest rank first, and by worker id within a rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RankedSeat {
    rank: Reverse<u32>,
    seat_index: usize,
}

/// The (task id, worker id) pairs to assign now, at most `limit`, most urgent first.
///
/// `now_log_ms` decides which retries are due. Offers of workers that are unknown, draining, lost
/// or full are passed over, and none is given more than its free slots.
pub fn plan(machine: &Machine, now_log_ms: u64, offers: &[Offer], limit: usize) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    if machine.maintenance().enabled {
        return pairs;
    }

    let mut seats = seats(machine, now_log_ms, offers);
    let pending = machine.pending();
    let (mut classes, mut heads) = scan_queue(machine, now_log_ms, &seats);
    let kept_free = seat_to_keep_free(machine, &heads, &mut classes, &seats);
    let mut open_seats = rank_seats(machine, &seats, kept_free);
    // A search for a warm seat is long if it fails, so it is not repeated for the same run and rank.
    let mut without_warm_seat = BTreeSet::new();

    while pairs.len() < limit
        && !open_seats.is_empty()
        && let Some(head) = heads.pop()
    {
        let class = &mut classes[head.class_index];
        if class.has_no_seat {
            continue;
        }

        // If no seat fits the head, its whole lane drops out of this plan: the later tasks have the same requirements.
        let mut fits = |ranked: &RankedSeat| class.fits(&head, &seats[ranked.seat_index]);
        let Some(mut chosen) = open_seats.iter().copied().find(&mut fits) else {
            class.has_no_seat = !other_lanes_may_fit(class, &open_seats);

            // If this task waits for the seat that is kept free, that seat must not be given anything further.
            if class.terms.alone
                && let Some(kept_index) = kept_free
                && class.could_run(&head, &seats[kept_index])
            {
                open_seats.retain(|ranked| ranked.seat_index != kept_index);
            }
            continue;
        };

        if let Some(project) = machine.project_of_run(head.run)
            && !without_warm_seat.contains(&(head.run, chosen.rank))
        {
            let mut equals = open_seats.range(chosen..).take_while(|ranked| ranked.rank == chosen.rank);
            match equals.find(|ranked| seats[ranked.seat_index].worker.is_warm_for(project) && fits(ranked)) {
                Some(warm) => chosen = *warm,
                None => _ = without_warm_seat.insert((head.run, chosen.rank)),
            }
        }

        // Assign the task. The seat is then ranked by the slots that it has left, or is closed if it has none.
        let seat = &mut seats[chosen.seat_index];
        let Reverse(seq) = head.seq;
        if let Some(task_id) = pending.task_id(seq) {
            pairs.push((task_id.to_owned(), seat.worker.id().to_owned()));
            open_seats.remove(&chosen);
            seat.promise(class.demand, class.terms.alone);
            if seat.slots > 0 {
                open_seats.insert(RankedSeat { rank: Reverse(seat.slots), seat_index: seat.index });
            }
        }

        // The run's share has grown, so its next task goes behind those of runs that have had less.
        let share = heads.count_assignment(head.run);
        heads.heap.extend(class.take_head(head.class_index, head.lane_index, share));
    }
    pairs
}

/// Returns the seats that are open for tasks, in the order in which they are tried. The seat that is kept free is
/// open only if it is empty.
fn rank_seats(machine: &Machine, seats: &[Seat], kept_free: Option<usize>) -> BTreeSet<RankedSeat> {
    let mut open_seats = BTreeSet::new();
    for seat in seats {
        let is_kept_free = kept_free == Some(seat.index);
        if is_kept_free && !seat.empty {
            continue;
        }
        let rank = if is_kept_free { LAST_RANK } else { rank_of(machine, seat) };
        open_seats.insert(RankedSeat { rank: Reverse(rank), seat_index: seat.index });
    }
    open_seats
}

/// A throttled or held worker comes first, and a worker that keeps failing comes last. Any other worker's rank is the
/// number of its free slots.
fn rank_of(machine: &Machine, seat: &Seat) -> u32 {
    if is_throttled_or_held(seat.worker) {
        TRIAL_RANK
    } else if machine.yields_to_peers(seat.worker) {
        LAST_RANK
    } else {
        seat.slots
    }
}

/// Both kinds of worker have the status `Held`, and only a worker with that status has a probe time.
fn is_throttled_or_held(worker: &Worker) -> bool {
    worker.probe_at_ms().is_some()
}

/// Whether a seat may fit another head of `class`, although none fits the current one. All tasks of a class have the
/// same requirements, so this is possible in only two cases:
///
/// - The tasks avoid the workers that have tried them. Each task does so for a limited time of its own.
/// - A worker waits for a trial. When a task may be used as a trial depends on whether that task has a retry.
fn other_lanes_may_fit(class: &Class, open_seats: &BTreeSet<RankedSeat>) -> bool {
    let has_trial_seat = open_seats.first().is_some_and(|best| best.rank == Reverse(TRIAL_RANK));
    !class.terms.tried.is_empty() || has_trial_seat
}

/// Returns the classes whose demand one of the seats meets, and the heads of their lanes.
fn scan_queue<'a>(machine: &'a Machine, now_log_ms: u64, seats: &[Seat<'a>]) -> (Vec<Class<'a>>, Heads) {
    let seated_workers = Fleet::new(seats.iter().map(|seat| seat.worker.spec()));
    let mut classes = Vec::new();
    let mut heads =
        Heads { heap: BinaryHeap::new(), shares: BTreeMap::new(), next_turn: machine.next_turn() };

    for ready in machine.pending().classes(now_log_ms) {
        if seated_workers.find(ready.demand).is_none() {
            continue;
        }
        let class_index = classes.len();
        let mut class = Class::new(ready.demand, ready.terms, machine, now_log_ms);
        for (lane_index, lane) in ready.lanes.into_iter().enumerate() {
            let share = heads.shares.entry(lane.run).or_insert_with(|| Share::of_run(lane.run, machine));
            class.lanes.push(lane);
            heads.heap.extend(class.take_head(class_index, lane_index, *share));
        }
        classes.push(class);
    }
    (classes, heads)
}

/// How much service a run has had. The run with the smallest share goes next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    /// The number of its tasks that are assigned or running.
    running: u64,
    /// Higher if it was served later.
    last_turn: u64,
}

impl Share {
    fn of_run(run: u64, machine: &Machine) -> Share {
        Share { running: machine.running_tasks_of(run), last_turn: machine.last_turn_of(run) }
    }
}

/// The first task of a lane. Heads are compared field by field, and the greatest goes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    priority: u8,
    share: Reverse<Share>,
    /// The task's number. It is unique, so the fields below never decide the order.
    seq: Reverse<u64>,
    run: u64,
    /// The index of the class among the classes of this plan.
    class_index: usize,
    /// The index of the lane within its class.
    lane_index: usize,
    /// Whether the task still waits for a worker that has not tried it.
    avoids_tried_workers: bool,
}

/// The heads of all lanes, and the share of each run. The shares include the tasks assigned in this plan.
struct Heads {
    heap: BinaryHeap<Head>,
    shares: BTreeMap<u64, Share>,
    /// The `last_turn` that the next run to be served gets.
    next_turn: u64,
}

impl Heads {
    /// Takes the head that goes next. A head whose run has since been served in another class is ranked again.
    fn pop(&mut self) -> Option<Head> {
        loop {
            let head = self.heap.pop()?;
            let share = Reverse(self.shares.get(&head.run).copied().unwrap_or_default());
            if share == head.share {
                return Some(head);
            }
            self.heap.push(Head { share, ..head });
        }
    }

    /// Records that a task of this run goes to a worker. Returns the run's new share.
    fn count_assignment(&mut self, run: u64) -> Share {
        let share = self.shares.entry(run).or_default();
        share.running += 1;
        share.last_turn = self.next_turn;
        self.next_turn += 1;
        *share
    }
}

/// Returns the index of the seat to keep free for a task that must run alone. Such tasks are considered from the most
/// urgent down, until a seat is found for one of them.
///
/// The choice is stable from plan to plan: the chosen worker gets nothing new, so another worker is chosen only if
/// it would be empty even sooner.
fn seat_to_keep_free(
    machine: &Machine,
    heads: &Heads,
    classes: &mut [Class],
    seats: &[Seat],
) -> Option<usize> {
    if !classes.iter().any(|class| class.terms.alone) {
        return None;
    }
    let mut by_urgency: Vec<Head> = heads.heap.iter().copied().collect();
    by_urgency.sort_unstable_by(|a, b| b.cmp(a));

    // The heads so far that need not run alone.
    let mut more_urgent: Vec<Head> = Vec::new();
    for head in by_urgency {
        let class = &mut classes[head.class_index];
        if !class.terms.alone {
            more_urgent.push(head);
            continue;
        }

        let suitable = seats.iter().filter(|seat| class.could_run(&head, seat));
        let Some(soonest_empty) = suitable.min_by_key(|seat| busy_until_ms(machine, seat.worker)) else {
            continue;
        };
        // The seat is not kept free if a more urgent task could run on it.
        if !more_urgent.iter().any(|other| classes[other.class_index].could_run(other, soonest_empty)) {
            return Some(soonest_empty.index);
        }
    }
    None
}

/// The log time by which all of a worker's tasks have reached their time limits, or 0 if it has no tasks.
fn busy_until_ms(machine: &Machine, worker: &Worker) -> u64 {
    let leases = machine.leases_of(worker.id());
    leases.iter().map(|lease| lease.assigned_log_ms.saturating_add(lease.timeout_ms)).max().unwrap_or(0)
}

/// Returns a seat for each offering worker that has a free slot, sorted by worker id. A throttled worker gets a seat
/// only when its next trial is due.
fn seats<'a>(machine: &'a Machine, now_log_ms: u64, offers: &[Offer]) -> Vec<Seat<'a>> {
    // If a worker has made several offers, the largest one counts.
    let mut largest_offers: BTreeMap<&str, &Offer> = BTreeMap::new();
    for offer in offers {
        let largest = largest_offers.entry(&offer.worker_id).or_insert(offer);
        if offer.slots > largest.slots {
            *largest = offer;
        }
    }

    let mut seats = Vec::new();
    for (id, offer) in largest_offers {
        let Some(worker) = machine.worker(id) else { continue };
        let slots = offer.slots.min(worker.free_slots());
        // A held worker needs a seat at any time, because what it may get depends on the task (see `Class::could_run`).
        let is_held = machine.hold_of(id).is_some();
        let is_trial_ahead = worker.probe_at_ms().is_some_and(|trial_ms| trial_ms > now_log_ms);
        if slots == 0 || (is_trial_ahead && !is_held) {
            continue;
        }

        let empty = worker.running() == 0;
        seats.push(Seat {
            index: seats.len(),
            worker,
            slots,
            empty,
            spoils_runs: offer.spoils_runs,
            promised: BTreeMap::new(),
        });
    }
    seats
}

/// A class of the queue, with the scheduler's state for it during one plan.
struct Class<'a> {
    demand: &'a Demand,
    terms: &'a Terms,
    lanes: Vec<Lane<'a>>,
    machine: &'a Machine,
    now_log_ms: u64,
    /// By seat index: the cached result of `would_take` for this demand.
    meets_demand: BTreeMap<usize, bool>,
    /// True if a worker that has not tried these tasks yet could run them.
    has_untried_worker: bool,
    /// True once no remaining seat can take any task of this class.
    has_no_seat: bool,
}

impl<'a> Class<'a> {
    fn new(demand: &'a Demand, terms: &'a Terms, machine: &'a Machine, now_log_ms: u64) -> Self {
        // A lost worker counts only for tasks that a worker could not run at all.
        let has_active_worker = !terms.tried.is_empty() && machine.another_would_take(demand, &terms.tried);
        let has_untried_worker =
            has_active_worker || (terms.not_run && machine.lost_worker_would_take(demand, &terms.tried));

        Class {
            demand,
            terms,
            lanes: Vec::new(),
            machine,
            now_log_ms,
            meets_demand: BTreeMap::new(),
            has_untried_worker,
            has_no_seat: false,
        }
    }

    /// Takes the next task out of a lane, as that lane's new head. `class_index` is the index of this class, and
    /// `share` is the share of the lane's run.
    fn take_head(&mut self, class_index: usize, lane_index: usize, share: Share) -> Option<Head> {
        let (priority, seq) = self.lanes[lane_index].next()?;
        let patience_ms = if self.terms.not_run { OTHERS_ONLY_MS } else { OTHERS_FIRST_MS };
        let avoids_tried_workers = self.has_untried_worker
            && self.now_log_ms < self.machine.pending().ready_at_ms(seq).saturating_add(patience_ms);

        Some(Head {
            priority,
            share: Reverse(share),
            seq: Reverse(seq),
            run: self.lanes[lane_index].run,
            class_index,
            lane_index,
            avoids_tried_workers,
        })
    }

    /// Whether `head` may run on `seat`, and that seat has room for it.
    fn fits(&mut self, head: &Head, seat: &Seat) -> bool {
        self.could_run(head, seat) && seat.can_take(self.demand, self.terms.alone)
    }

    /// Whether `head` may run on `seat`, regardless of what is running there.
    fn could_run(&mut self, head: &Head, seat: &Seat) -> bool {
        if let Some(hold) = self.machine.hold_of(seat.worker.id()) {
            // A task that asks for workers by id goes to a held worker only if no active worker would take it.
            let may_take = if self.demand.names_workers() {
                !self.machine.another_would_take(self.demand, &[])
            } else {
                // Any other task is a trial, which must be due. Only a task that has not failed yet is used, so
                // that no task is delayed by more than one trial.
                let Reverse(seq) = head.seq;
                let has_retry = self.machine.pending().has_retry(seq);
                let can_show_fault = !seat.spoils_runs || self.demand.kind == api::run::TESTS;
                can_show_fault
                    && self.terms.tried.is_empty()
                    && hold.trials.is_some_and(|trials| trials.due_ms(has_retry) <= self.now_log_ms)
            };
            return may_take && seat.worker.spec().would_take(self.demand);
        }

        // While the head waits for another worker, it does not go to a worker that has tried it. A throttled worker
        // is exempt: it may be tested with a task that it has tried before.
        let is_tried = |id: &str| self.terms.tried.iter().any(|tried| **tried == *id);
        if head.avoids_tried_workers && !is_throttled_or_held(seat.worker) && is_tried(seat.worker.id()) {
            return false;
        }
        *self.meets_demand.entry(seat.index).or_insert_with(|| seat.worker.spec().would_take(self.demand))
    }
}
