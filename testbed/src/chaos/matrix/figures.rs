//! What came of the trials, as JSON, as a report and as a page.

use super::variants::{Ending, Variant};
use crate::Error;
use crate::bench::report::Machine;
use comfy_table::{Table, presets};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

const METHOD: &str = include_str!("method.md");
/// A median of fewer values is reported, but fails no run.
const LEAST_FOR_A_MEDIAN: usize = 3;

/// What came of one trial. Times count from the fault.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub kind: String,
    pub variant: String,
    pub number: usize,
    /// Until the monitor or the daemon had named every cause.
    pub named_s: Option<f64>,
    pub ending: Ending,
    /// Until it was repaired, the window of containment began, or an operator was called.
    pub ended_s: Option<f64>,
    /// For each outage, from the last acknowledged write until the headline said so.
    pub headline_s: Vec<f64>,
    pub p99_and_baseline_ms: Option<(f64, f64)>,
    pub acknowledged: usize,
    pub failed_writes: usize,
    pub lost: Vec<String>,
    pub wrong_headlines: Vec<String>,
    pub false_findings: Vec<String>,
    pub wrong_actions: Vec<String>,
    /// Everything else that fails the trial.
    pub problems: Vec<String>,
    /// Logs, audit and timeline of a failed trial.
    pub folder: Option<PathBuf>,
}

impl Outcome {
    pub fn new(variant: &Variant, number: usize) -> Outcome {
        Outcome { kind: variant.kind().into(), variant: variant.name.into(), number, ..Outcome::default() }
    }

    fn objections(&self) -> impl Iterator<Item = String> {
        let lists = [
            ("lost", &self.lost),
            ("wrong action", &self.wrong_actions),
            ("wrong headline", &self.wrong_headlines),
            ("false finding", &self.false_findings),
            ("problem", &self.problems),
        ];
        lists.into_iter().flat_map(|(what, list)| list.iter().map(move |one| format!("{what}: {one}")))
    }

    pub fn passed(&self) -> bool {
        self.objections().next().is_none()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mark, ending) =
            (if self.passed() { "ok  " } else { "FAIL" }, format!("{:?}", self.ending).to_lowercase());
        write!(f, "{mark} {} #{}: named {}, ", self.variant, self.number, seconds(self.named_s))?;
        write!(f, "{ending} {}, {} writes failed", seconds(self.ended_s), self.failed_writes)?;
        if let Some((p99, baseline)) = self.p99_and_baseline_ms {
            write!(f, ", p99 {p99:.0} ms (baseline {baseline:.0} ms)")?;
        }
        self.objections().try_for_each(|objection| write!(f, "\n     {objection}"))?;
        self.folder.iter().try_for_each(|folder| write!(f, "\n     see {}/timeline.txt", folder.display()))
    }
}

/// All trials, and what they ran on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Figures {
    at: Timestamp,
    version: String,
    /// `release`, `debug`, or `prebuilt` for those in `HOLDFAST_BIN_DIR`.
    build: String,
    daemon: bool,
    jobs: u32,
    /// The finished tasks that each cluster started with.
    #[serde(default)]
    history_tasks: u64,
    machine: Machine,
    pub trials: Vec<Outcome>,
}

impl Figures {
    pub fn read(file: &Path) -> Result<Figures, Error> {
        let text = std::fs::read(file).map_err(Error::io(format!("read {}", file.display())))?;
        serde_json::from_slice(&text)
            .map_err(|e| Error::Setting(format!("--json {}: {e}; name another file", file.display())))
    }

    /// Those in the file, to which more are added; none yet if there is no file.
    pub fn resume(file: &Path, daemon: bool, jobs: u32, history_tasks: u64) -> Result<Figures, Error> {
        let build = match std::env::var_os("HOLDFAST_BIN_DIR") {
            Some(_) => "prebuilt",
            None if cfg!(debug_assertions) => "debug",
            None => "release",
        };
        let (at, version, machine) = (Timestamp::now(), api::VERSION.into(), Machine::this());
        let fresh = Figures {
            at,
            version,
            build: build.into(),
            daemon,
            jobs,
            history_tasks,
            machine,
            trials: Vec::new(),
        };
        if !file.exists() {
            return Ok(fresh);
        }
        let found = Figures::read(file)?;
        if found.programs() != fresh.programs() {
            let (file, programs) = (file.display(), found.programs());
            return Err(Error::Setting(format!(
                "--json {file}: its trials ran on {programs}; name another file"
            )));
        }
        Ok(Figures { jobs: jobs.max(found.jobs), ..found })
    }

    fn programs(&self) -> String {
        let without = if self.daemon { "" } else { " without the recovery daemon" };
        let history = match self.history_tasks {
            0 => String::new(),
            tasks => format!(" after {tasks} finished tasks"),
        };
        format!("{} programs of version {}{without}{history}", self.build, self.version)
    }

    pub fn has(&self, variant: &Variant, number: usize) -> bool {
        self.trials.iter().any(|trial| trial.variant == variant.name && trial.number == number)
    }

    pub fn write(&self, file: &Path) -> Result<(), Error> {
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::other);
        text.and_then(|text| std::fs::write(file, text + "\n"))
            .map_err(Error::io(format!("write {}", file.display())))
    }

    /// What has a target: its name, its values, and the target for their median.
    fn targets(&self) -> [(&'static str, Vec<f64>, f64); 3] {
        let repaired = |kind: &str| {
            let trials = self.trials.iter().filter(|t| t.kind == kind && t.ending == Ending::Repaired);
            trials.filter_map(|trial| trial.ended_s).collect()
        };
        [
            (
                "An outage is in the headline",
                self.trials.iter().flat_map(|t| t.headline_s.clone()).collect(),
                3.0,
            ),
            ("A crash is repaired", repaired("process_crash"), 3.0),
            ("A hang is repaired", repaired("deadlock"), 10.0),
        ]
    }

    /// A row for each failure and ending.
    fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::ASCII_MARKDOWN);
        table.set_header(["Failure", "Ending", "Passed", "Named after", "Ended after", "Variants"]);
        for (kind, ending) in self.trials.iter().map(|t| (&t.kind, t.ending)).collect::<BTreeSet<_>>() {
            let trials = || self.trials.iter().filter(|t| (&t.kind, t.ending) == (kind, ending));
            let variants: BTreeSet<&str> = trials().map(|trial| trial.variant.as_str()).collect();
            table.add_row([
                kind.clone(),
                format!("{ending:?}").to_lowercase(),
                format!("{} of {}", trials().filter(|trial| trial.passed()).count(), trials().count()),
                spread(trials().filter_map(|trial| trial.named_s).collect()),
                spread(trials().filter_map(|trial| trial.ended_s).collect()),
                Vec::from_iter(variants).join(", "),
            ]);
        }
        table
    }

    pub fn report(&self) -> String {
        let sum = |count: fn(&Outcome) -> usize| self.trials.iter().map(count).sum::<usize>();
        let [repaired, contained, operator, open] =
            [Ending::Repaired, Ending::Contained, Ending::Operator, Ending::Open]
                .map(|ending| self.trials.iter().filter(|trial| trial.ending == ending).count());
        let targets = self.targets().map(|(what, values, target_s)| {
            format!(
                "- {what} after {} (target {target_s} s, {} measured).\n",
                spread(values.clone()),
                values.len()
            )
        });
        let contained_ms = self
            .trials
            .iter()
            .filter(|t| t.ending == Ending::Contained)
            .filter_map(|t| t.p99_and_baseline_ms);
        let (p99s, baselines) = contained_ms.unzip();
        let latency = median(p99s).zip(median(baselines)).map_or(String::new(), |(p99, baseline)| {
            format!(
                "- Under containment, the median p99 is {p99:.0} ms, and its baseline {baseline:.0} ms.\n"
            )
        });
        format!(
            "**{} of {} trials passed.** Repaired: {repaired}. Contained: {contained}. Ended by an operator: {operator}. Open: {open}.\n\
            Wrong headlines: {}. False findings: {}. Wrong actions: {}. Acknowledged writes lost: {} of {}.\n\n\
            Times are the median / the longest.\n\n{}{latency}\n{}\n",
            sum(|trial| trial.passed().into()),
            self.trials.len(),
            sum(|trial| trial.wrong_headlines.len()),
            sum(|trial| trial.false_findings.len()),
            sum(|trial| trial.wrong_actions.len()),
            sum(|trial| trial.lost.len()),
            sum(|trial| trial.acknowledged),
            targets.concat(),
            self.table(),
        )
    }

    /// An error if a trial failed, or if optimized programs missed a target.
    pub fn judge(&self) -> Result<(), Error> {
        let failed = self.trials.iter().filter(|trial| !trial.passed());
        let mut failed: Vec<String> =
            failed.map(|trial| format!("{} #{}", trial.variant, trial.number)).collect();
        for (what, values, target_s) in self.targets() {
            if self.build != "debug" && values.len() >= LEAST_FOR_A_MEDIAN && median(values) > Some(target_s)
            {
                failed.push(format!("the target that {} within {target_s} s", what.to_lowercase()));
            }
        }
        if failed.is_empty() { Ok(()) } else { Err(Error::Setting(format!("Failed: {}", failed.join(", ")))) }
    }

    pub fn write_page(&self, file: &Path) -> Result<(), Error> {
        let untried = Variant::all().into_iter().filter(|variant| !self.has(variant, 1));
        let untried = untried.map(|variant| variant.name).collect::<Vec<_>>().join(", ");
        let page = format!(
            "# The fault matrix\n\n\
            `./dev chaos matrix --trials 10` injects every failure into real programs and judges them from outside; `--page FILE` writes this page.\n\
            This run of {} used {}, {} trials at a time on one machine ({}, {} cores).\n\n{}\n{}{}{METHOD}",
            self.at.strftime("%Y-%m-%d"),
            self.programs(),
            self.jobs,
            self.machine.cpu,
            self.machine.cores,
            self.report(),
            self.judge().err().map_or(String::new(), |failed| format!("{failed}.\n\n")),
            if untried.is_empty() { untried } else { format!("Not run: {untried}.\n\n") },
        );
        std::fs::write(file, page).map_err(Error::io(format!("write {}", file.display())))
    }
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

fn seconds(value: Option<f64>) -> String {
    value.map_or("-".into(), |value| format!("{value:.1} s"))
}

fn spread(values: Vec<f64>) -> String {
    let longest = values.iter().copied().reduce(f64::max);
    format!("{} / {}", seconds(median(values)), seconds(longest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_resumed_and_its_page_hides_no_failure() {
        let folder = tempfile::tempdir().unwrap();
        let (json, page) = (folder.path().join("matrix.json"), folder.path().join("page.md"));
        let (mut figures, kill) = (Figures::resume(&json, true, 1, 0).unwrap(), &Variant::all()[0]);
        for (number, ended_s) in [(1, 1.0), (2, 2.0), (3, 9.0)] {
            figures.trials.push(Outcome {
                ending: Ending::Repaired,
                ended_s: Some(ended_s),
                ..Outcome::new(kill, number)
            });
        }
        figures.judge().unwrap();
        figures.write(&json).unwrap();
        assert!(
            Figures::resume(&json, false, 1, 0).is_err(),
            "runs with and without the daemon are not mixed"
        );
        assert!(Figures::resume(&json, true, 1, 5).is_err(), "nor are runs with and without history");
        let mut figures = Figures { build: "release".into(), ..Figures::resume(&json, true, 1, 0).unwrap() };
        assert!(figures.has(kill, 3) && !figures.has(kill, 4));
        figures.trials[0].false_findings.push("monitor: deadlock".into());
        figures.trials[1].ended_s = Some(4.0);
        figures.write_page(&page).unwrap();
        let text = std::fs::read_to_string(&page).unwrap();
        for words in [
            "2 of 3 trials passed",
            "4.0 s / 9.0 s",
            "Failed: kill #1, the target that a crash",
            "Not run: kill-leader",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
    }
}
