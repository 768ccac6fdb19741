//! What happens in one run of the simulation. Times are seconds from its start.

use std::ops::Range;
use triage::Cause::{self, *};
use triage::{Finding, Severity};

/// The observer with this number is the monitor. The daemon with the number `n` guards the node `n`.
pub const MONITOR: usize = 0;
/// A stage this long must be told before it ends, even if the sender dies meanwhile.
pub const LASTING_SECONDS: u64 = 45;
/// The longest pause of a fault. After a longer one, an all-clear would be right.
const LONGEST_PAUSE: u64 = 24;
/// Longer than the longest cooling, and than an alert takes to expire in Alertmanager.
const AFTERMATH_SECONDS: u64 = 330;

/// Faults that have nothing to do with each other, each with the forms that it takes and whether they are critical.
const FAMILIES: [&[(Cause, bool)]; 6] = [
    DISK_SPACE,
    LINK,
    &[(SlowDisk, false), (DiskStalled, false), (DiskStalled, true)],
    &[(Cpu, false), (Cpu, true), (Lagging, false)],
    &[(Descriptors, false), (Descriptors, true)],
    &[(WorkerHeld, false), (BadWorker, false)],
];
/// These two explain nothing of each other, and have no kind in common, so one node may have both.
const DISK_SPACE: &[(Cause, bool)] = &[(DiskLow, false), (DiskFull, true)];
const LINK: &[(Cause, bool)] =
    &[(FaultyLink, false), (SlowLink, false), (Partition, false), (Partition, true)];

#[derive(Debug)]
pub struct Stage {
    pub seconds: Range<u64>,
    pub cause: Cause,
    pub is_critical: bool,
}

#[derive(Debug)]
pub struct Fault {
    /// `None` for a fault of workers.
    pub node: Option<&'static str>,
    pub stages: Vec<Stage>,
}

impl Fault {
    pub fn end(&self) -> u64 {
        self.stages.last().unwrap().seconds.end
    }

    pub fn is_named_by(&self, kind: &str, nodes: &[String]) -> bool {
        nodes.iter().map(String::as_str).eq(self.node)
            && self.stages.iter().any(|stage| stage.cause.kind().as_str() == kind)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disturbance {
    /// The process does not run. It keeps only its files.
    Down,
    /// The process reaches no node and no monitor, but still reaches the receivers.
    CutOff,
    /// No node relays the other daemons' check-ins to it, but it reaches the monitor.
    Deaf,
}

#[derive(Debug)]
pub struct Upset {
    pub observer: usize,
    pub seconds: Range<u64>,
    pub what: Disturbance,
}

#[derive(Debug)]
pub struct Script {
    pub faults: Vec<Fault>,
    pub upsets: Vec<Upset>,
    /// How late each observer's detectors are.
    pub lags: [u64; 4],
}

struct Dice {
    seed: u64,
    throws: u64,
}

impl Dice {
    fn within(&mut self, range: Range<u64>) -> u64 {
        self.throws += 1;
        range.start
            + xxhash_rust::xxh3::xxh3_64_with_seed(&self.throws.to_le_bytes(), self.seed)
                % (range.end - range.start)
    }

    fn take<T>(&mut self, items: &mut Vec<T>) -> T {
        items.swap_remove(self.within(0..items.len() as u64) as usize)
    }

    fn fault(&mut self, forms: &[(Cause, bool)], node: &'static str) -> Fault {
        let mut stages = Vec::new();
        let mut second = self.within(5..90);
        for number in 0..self.within(1..8) {
            let (cause, is_critical) = self.take(&mut forms.to_vec());
            let is_lasting = number == 0 || self.within(0..3) == 0;
            let length = if is_lasting { self.within(LASTING_SECONDS..60) } else { self.within(1..15) };
            stages.push(Stage { seconds: second..second + length, cause, is_critical });

            let pause = if self.within(0..2) == 0 { self.within(1..LONGEST_PAUSE + 1) } else { 0 };
            second += length + pause;
        }
        Fault { node: (forms[0].0 != WorkerHeld).then_some(node), stages }
    }

    fn upset(&mut self, observer: usize, last_fault_end: u64) -> Upset {
        let start = self.within(1..last_fault_end + 40);
        let (what, end) = match self.within(0..3) {
            0 if observer != MONITOR => (Disturbance::Down, u64::MAX),
            1 if observer != MONITOR => (Disturbance::CutOff, start + self.within(3..90)),
            _ => (Disturbance::Down, start + self.within(2..90)),
        };
        Upset { observer, seconds: start..end, what }
    }
}

impl Script {
    pub fn draw(seed: u64) -> Script {
        let mut dice = Dice { seed, throws: 0 };

        let mut families = FAMILIES.to_vec();
        let mut nodes = vec!["n1", "n2", "n3"];
        let mut faults = Vec::new();
        if dice.within(0..5) == 0 {
            let node = dice.take(&mut nodes);
            faults.extend([DISK_SPACE, LINK].map(|forms| dice.fault(forms, node)));
        } else {
            for _ in 0..dice.within(1..3) {
                let forms = dice.take(&mut families);
                let node = dice.take(&mut nodes);
                faults.push(dice.fault(forms, node));
            }
        }

        // At least one daemon is left in peace.
        let last_fault_end = faults.iter().map(Fault::end).max().unwrap();
        let mut observers = vec![MONITOR, 1, 2, 3];
        let mut upsets = Vec::new();
        for _ in 0..dice.within(0..3) {
            let observer = dice.take(&mut observers);
            upsets.push(dice.upset(observer, last_fault_end));
        }

        Script { faults, upsets, lags: [(); 4].map(|()| dice.within(0..3)) }
    }

    pub fn last_second(&self) -> u64 {
        self.last_event() + AFTERMATH_SECONDS
    }

    /// When the last fault has ended, and the last observer has returned.
    pub fn last_event(&self) -> u64 {
        let returns = self.upsets.iter().map(|upset| upset.seconds.end).filter(|end| *end != u64::MAX);
        self.faults.iter().map(Fault::end).chain(returns).max().unwrap()
    }

    pub fn disturbance(&self, observer: usize, second: u64) -> Option<Disturbance> {
        let upset =
            self.upsets.iter().find(|upset| upset.observer == observer && upset.seconds.contains(&second));
        upset.map(|upset| upset.what)
    }

    /// What the observer's detectors find.
    pub fn findings(&self, observer: usize, second: u64) -> Vec<Finding> {
        let lag = self.lags[observer];
        let finding = |fault: &Fault| {
            let stage =
                fault.stages.iter().find(|stage| stage.seconds.contains(&second.saturating_sub(lag)))?;
            Some(Finding {
                // No two observers look at the same moment, so each would make up another id.
                since: time(stage.seconds.start + lag) - jiff::SignedDuration::from_millis(observer as i64),
                severity: if stage.is_critical { Severity::Critical } else { Severity::Warning },
                ..crate::sample::found(stage.cause, fault.node.as_slice())
            })
        };
        self.faults.iter().filter_map(finding).collect()
    }
}

/// The time at this second. It is late enough for ids to have their usual length.
pub fn time(second: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_second(1_800_000_000 + second as i64).unwrap()
}
