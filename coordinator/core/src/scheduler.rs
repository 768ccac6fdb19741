//! The scheduler: which ready task goes to which worker.
//!
//! The highest priority always goes first. At equal priority, runs take turns: the next task comes from the run
//! with the fewest assigned tasks, so that three tests don't wait behind three thousand. A tie goes to the run that
//! was served longest ago, so that every run advances when there are more runs than slots. All tasks without a run
//! count as one run. Within a run, tasks go in order of submission.
//!
//! A task's requirements are never relaxed. If no worker that asks for work meets them, the task waits and later
//! tasks go ahead. To spread the load, a task goes to the suitable worker with the most free slots.
//!
//! Terms in this file:
//!
//! - A *seat* is a worker that asks for work (is *on offer*), with the slots that it has left in this plan.
//! - A *demand* is what a task requires of a worker. A *class* is the ready tasks with the same demand and [`Terms`].
//! - A *lane* is the tasks of one run within a class, and its *head* is its first task.
//!
//! The scheduler examines only the heads. So a class that no seat can take is cheap to skip, however many tasks it
//! has.
//!
//! A task that must run alone needs an empty worker, but under a steady load no worker is ever empty. So one worker
//! is kept free for the first such task: the worker on offer whose tasks reach their time limits first. That worker
//! gets nothing new until it is empty, unless a more urgent task could run there.
//!
//! A task that failed on one worker goes to another worker first, because a host that fails fast would otherwise
//! get most of the work. If the other workers stay busy for too long, the task may return to the first worker. A
//! task that could not be started at all also waits for workers that are lost.
//!
//! A worker that is throttled or under an automatic hold gets one task when its next trial is due, and is then
//! served before all other workers. A worker with a hold also gets the tasks that ask for it by id.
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

/// A worker that asks for work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub worker_id: String,
    /// How many tasks it asks for.
    pub slots: u32,
}

/// A worker on offer, with what this plan has already promised it.
struct Seat<'a> {
    worker: &'a Worker,
    /// How many more tasks the worker may get in this plan.
    slots: u32,
    /// Whether the worker runs no task, and has been promised none.
    empty: bool,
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
    let kept = kept_free(machine, &heads, &mut classes, &seats);

    // Seats are tried from the highest rank down, and by id within a rank. A throttled or held worker comes first.
    // The worker that is kept free, and a worker that keeps failing, come last. All others are ranked by their free
    // slots. The worker that is kept free is left out until it is empty, and a seat is removed once it is full.
    let rank = |at: usize, seat: &Seat| match seat.worker.probe_at_ms() {
        _ if kept == Some(at) => 0,
        Some(_) => TRIAL_RANK,
        None if machine.yields_to_peers(seat.worker) => 0,
        None => seat.slots,
    };
    let mut order: BTreeSet<(Reverse<u32>, usize)> = (seats.iter().enumerate())
        .filter(|(at, seat)| seat.empty || kept != Some(*at))
        .map(|(at, seat)| (Reverse(rank(at, seat)), at))
        .collect();

    while pairs.len() < limit
        && !order.is_empty()
        && let Some(head) = heads.pop()
    {
        let class = &mut classes[head.class];
        if class.has_no_seat {
            continue;
        }

        let demand = class.demand;
        let alone = class.terms.alone;
        // If no seat fits the head, the lane is dropped from this plan: its later tasks have the same requirements.
        let fits = |(_, seat): &(Reverse<u32>, usize)| class.fits(head.lane, *seat, &seats[*seat]);
        let Some(ranked_seat) = order.iter().copied().find(fits) else {
            // The class's other lanes are skipped too, except in two cases where the fit depends on the single
            // task: the tasks avoid workers that have tried them, or a held worker might take one as a trial.
            let has_held_seat = order.first().is_some_and(|(Reverse(rank), _)| *rank == TRIAL_RANK);
            class.has_no_seat = class.terms.tried.is_empty() && !has_held_seat;
            if alone
                && let Some(kept) = kept
                && class.could_run(head.lane, kept, &seats[kept])
            {
                // The worker that is kept free for this task is not empty, because it got a more urgent task. Give
                // it no further tasks.
                order.retain(|(_, seat)| kept != *seat);
            }
            continue;
        };

        let (_, seat_index) = ranked_seat;
        let seat = &mut seats[seat_index];
        let Reverse(seq) = head.seq;
        if let Some(task_id) = pending.task_id(seq) {
            pairs.push((task_id.to_owned(), seat.worker.id().to_owned()));
            order.remove(&ranked_seat);
            seat.promise(demand, alone);
            if seat.slots > 0 {
                order.insert((Reverse(seat.slots), seat_index));
            }
        }

        // The run's share has grown, so its next task goes behind those of runs that have had less.
        let share = heads.count_assignment(head.run);
        heads.heap.extend(class.take_head(head.class, head.lane, share));
    }
    pairs
}

/// The classes that a worker on offer could run, and the first task of each lane.
fn scan_queue<'a>(machine: &'a Machine, now_log_ms: u64, seats: &[Seat<'a>]) -> (Vec<Class<'a>>, Heads) {
    let on_offer = Fleet::new(seats.iter().map(|seat| seat.worker.spec()));
    let mut classes = Vec::new();
    let mut heads =
        Heads { heap: BinaryHeap::new(), shares: BTreeMap::new(), next_turn: machine.next_turn() };
    for ready in machine.pending().classes(now_log_ms) {
        if on_offer.find(ready.demand).is_none() {
            continue;
        }
        let mut class = Class::new(ready.demand, ready.terms, machine, now_log_ms);
        for lane in ready.lanes {
            let share = heads.shares.entry(lane.run).or_insert_with(|| Share::of_run(lane.run, machine));
            class.lanes.push(lane);
            class.others_first.push(false);
            class.next_seq.push(0);
            heads.heap.extend(class.take_head(classes.len(), class.lanes.len() - 1, *share));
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

/// The first task of a lane. The greatest goes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    priority: u8,
    share: Reverse<Share>,
    seq: Reverse<u64>,
    run: u64,
    /// The index of the class among the classes of this plan.
    class: usize,
    /// The index of the lane within its class.
    lane: usize,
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

/// Chooses the seat to keep free for the most urgent task that must run alone and that one of the seats could run.
///
/// The choice is stable from plan to plan: the chosen worker gets nothing new, so another worker is chosen only if
/// it would be empty even sooner.
fn kept_free(machine: &Machine, heads: &Heads, classes: &mut [Class], seats: &[Seat]) -> Option<usize> {
    if !classes.iter().any(|class| class.terms.alone) {
        return None;
    }
    let mut by_urgency: Vec<Head> = heads.heap.iter().copied().collect();
    by_urgency.sort_unstable_by(|a, b| b.cmp(a));
    while let Some(position) = by_urgency.iter().position(|head| classes[head.class].terms.alone) {
        let Head { class, lane, .. } = by_urgency.remove(position);
        let fitting = (0..seats.len()).filter(|seat| classes[class].could_run(lane, *seat, &seats[*seat]));
        let soonest = fitting.min_by_key(|seat| busy_until_ms(machine, seats[*seat].worker));
        // The seat is not kept free if a more urgent task could run on it. Those tasks are the heads before
        // `position`, none of which has to run alone.
        let mut is_needed_more_urgently = |seat: usize| {
            let mut before = by_urgency[..position].iter();
            before.any(|head| classes[head.class].could_run(head.lane, seat, &seats[seat]))
        };
        if let Some(seat) = soonest
            && !is_needed_more_urgently(seat)
        {
            return Some(seat);
        }
    }
    None
}

/// The log time by which all of a worker's tasks have reached their time limits, or 0 if it has no tasks.
fn busy_until_ms(machine: &Machine, worker: &Worker) -> u64 {
    let leases = machine.leases_of(worker.id());
    leases.iter().map(|lease| lease.assigned_log_ms.saturating_add(lease.timeout_ms)).max().unwrap_or(0)
}

/// The workers on offer that may be given something, by id; a worker named twice counts once.
fn seats<'a>(machine: &'a Machine, now_log_ms: u64, offers: &[Offer]) -> Vec<Seat<'a>> {
    let mut slots: BTreeMap<&str, u32> = BTreeMap::new();
    for offer in offers {
        let asked = slots.entry(&offer.worker_id).or_default();
        *asked = (*asked).max(offer.slots);
    }
    let seat = |(id, asked): (&str, u32)| {
        let worker = machine.worker(id)?;
        let slots = asked.min(worker.free_slots());
        let is_due = machine.hold_of(id).is_some() || worker.probe_at_ms().is_none_or(|at| at <= now_log_ms);
        (slots > 0 && is_due).then(|| Seat {
            worker,
            slots,
            empty: worker.running() == 0,
            promised: BTreeMap::new(),
        })
    };
    slots.into_iter().filter_map(seat).collect()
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
    another_could: bool,
    /// By lane: whether the head still waits for a worker that has not tried it.
    others_first: Vec<bool>,
    /// By lane: the task number of the head.
    next_seq: Vec<u64>,
    /// True once no remaining seat can take any task of this class.
    has_no_seat: bool,
}

impl<'a> Class<'a> {
    fn new(demand: &'a Demand, terms: &'a Terms, machine: &'a Machine, now_log_ms: u64) -> Self {
        let active_could = !terms.tried.is_empty() && machine.another_would_take(demand, &terms.tried);
        let another_could =
            active_could || (terms.not_run && machine.lost_worker_would_take(demand, &terms.tried));

        Class {
            demand,
            terms,
            lanes: Vec::new(),
            machine,
            now_log_ms,
            meets_demand: BTreeMap::new(),
            another_could,
            others_first: Vec::new(),
            next_seq: Vec::new(),
            has_no_seat: false,
        }
    }

    /// Advances a lane to its next task, and returns that task. `class` is the index of this class, and `share` is the
    /// share of the lane's run.
    fn take_head(&mut self, class: usize, lane: usize, share: Share) -> Option<Head> {
        let (priority, seq) = self.lanes[lane].next()?;
        self.next_seq[lane] = seq;
        let patience_ms = if self.terms.not_run { OTHERS_ONLY_MS } else { OTHERS_FIRST_MS };
        self.others_first[lane] = self.another_could
            && self.now_log_ms < self.machine.pending().ready_at_ms(seq).saturating_add(patience_ms);
        let run = self.lanes[lane].run;
        Some(Head { priority, share: Reverse(share), seq: Reverse(seq), run, class, lane })
    }

    /// Whether the lane's head may run on the seat with index `at`, and that seat has room for it.
    fn fits(&mut self, lane: usize, at: usize, seat: &Seat) -> bool {
        self.could_run(lane, at, seat) && seat.can_take(self.demand, self.terms.alone)
    }

    /// Whether the lane's head may run on the seat with index `at`, regardless of what is running there.
    fn could_run(&mut self, lane: usize, at: usize, seat: &Seat) -> bool {
        let is_tried = |id: &str| self.terms.tried.iter().any(|tried| **tried == *id);
        if let Some(hold) = self.machine.hold_of(seat.worker.id()) {
            // A task that asks for workers by id goes to a held worker only if no active worker would take it.
            let may_take = if self.demand.names_workers() {
                !self.machine.another_would_take(self.demand, &[])
            } else {
                // Any other task is a trial, which must be due. Only a task that has not failed yet is used, so
                // that no task is delayed by more than one trial.
                let has_retry = self.machine.pending().has_retry(self.next_seq[lane]);
                self.terms.tried.is_empty()
                    && hold.trials.is_some_and(|trials| trials.due_ms(has_retry) <= self.now_log_ms)
            };
            return may_take && seat.worker.spec().would_take(self.demand);
        }
        // While the head waits for another worker, it does not go to a worker that has tried it. A throttled worker
        // is exempt: it may be tested with a task that it has tried before.
        if self.others_first[lane] && seat.worker.probe_at_ms().is_none() && is_tried(seat.worker.id()) {
            return false;
        }
        *self.meets_demand.entry(at).or_insert_with(|| seat.worker.spec().would_take(self.demand))
    }
}
