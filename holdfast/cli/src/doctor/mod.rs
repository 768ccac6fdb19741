//! `holdfast doctor`: examines every node, says what is wrong and what to do, and packs the collected data into one
//! archive for closer inspection.
//!
//! [`collect`] asks each node separately, so a missing node or a missing leader does not hide what the other nodes
//! know. [`diagnose`] is pure, and turns the answers into *complaints*. [`archive`] writes the file. The nodes remove
//! secrets from their answers, and this command removes them once more.
//!
//! The *verdict* is the summary of the cluster's state and its open incidents. *Protection* is the set of answers to five
//! questions on whether the cluster is prepared for the next failure.

mod archive;
mod collect;
mod diagnose;
mod records;

use crate::repair::DaemonArgs;
use cli_base::monitor::MonitorArgs;
use cli_base::no_cluster::{self, Absence};
use cli_base::print::Stream;
use cli_base::protection;
use cli_base::style::Palette;
use cli_base::verdict::{SourcedVerdict, VerdictArgs, message_lines, observe_through};
use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, print};
use collect::NodeObservation;
use engine::submit::target::Target;
use jiff::Timestamp;
use records::NamedText;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use triage::protection::Protection;

pub use diagnose::{Complaint, Severity, diagnose};

/// How long the command watches the nodes at most. Some detectors report a fault only after it has lasted for 10 s.
const WATCH_LIMIT: Duration = Duration::from_secs(12);

/// Check every node, report problems with advice, and collect the data in an archive.
///
/// It also answers five questions on whether the cluster is protected against the next failure.
///
/// The archive holds each node's report, health, config, members, last log lines, log entries (without their
/// contents) and metrics, without secrets. It also has the monitor's incidents, report and stored log lines, and
/// the audit of the recovery daemon. Whatever does not respond is listed.
///
/// Exit code 0: no problems found. 1: problems found. 2: no node responds, or the archive can't be written.
#[derive(Debug, clap::Args)]
pub struct DoctorCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    #[command(flatten)]
    verdict: VerdictArgs,
    /// Address of the recovery daemon whose record of repairs goes into the archive.
    #[arg(long, env = "HOLDFAST_RECOVERY", default_value = "127.0.0.1:8070", value_name = "HOST:PORT")]
    recovery: String,
    /// The archive; `-` is standard output. By default holdfast-doctor-TIME.tar.gz in the current directory, or in
    /// TMPDIR if that can't be written. An existing file is not overwritten.
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Do not write an archive.
    #[arg(long, conflicts_with = "output")]
    pub no_archive: bool,
    /// Also exit with 1 unless every safeguard is shown to work, apart from those in the nodes' `left_out`.
    #[arg(long)]
    pub require_protection: bool,
}

/// Everything that the command has found out about the cluster.
struct Examination {
    /// What each node has answered, or why it has not.
    nodes: Vec<NodeObservation>,
    /// The ids of the clusters to which the answering nodes belong.
    cluster_ids: Vec<String>,
    /// The monitor's verdict or, if the monitor gave none, the verdict that this command has reached itself.
    sourced_verdict: SourcedVerdict,
    /// The problems that were found, the worst first.
    complaints: Vec<Complaint>,
    /// True if every safeguard is shown to work.
    is_protected: bool,
    /// How to reach the monitor, or why the monitor gave no verdict.
    monitor: Result<MonitorArgs, String>,
}

/// The place that `--output` names.
struct Output {
    path: PathBuf,
    /// The result of opening `path`. An error is reported only after the diagnosis.
    target: std::io::Result<Target>,
}

/// How much the text says about protection.
#[derive(Debug, Clone, Copy)]
enum ProtectionDetail {
    /// Only the summary of the answers.
    OneLine,
    /// The answers to all five questions.
    Full,
}

impl DoctorCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        if let Some(absence) = no_cluster::after_grace() {
            return self.report_absence(absence).await;
        }
        let examination = self.examine().await?;

        // If the archive goes to standard output, everything else goes to standard error.
        let output = self.open_output().await;
        let is_archive_on_stdout =
            matches!(output, Some(Output { target: Ok(Target::StandardOutput(_)), .. }));
        let stream = if is_archive_on_stdout { Stream::Err } else { Stream::Out };
        let show = stream.writer();
        let show_fitted = if is_archive_on_stdout { print::say } else { print::out };

        // The diagnosis comes first, whatever becomes of the archive.
        if !self.cluster.json {
            // In an emergency, the answers to all five questions would bury the incident.
            let detail = if examination.is_urgent() && !self.require_protection {
                ProtectionDetail::OneLine
            } else {
                ProtectionDetail::Full
            };
            show_fitted(examination.text(detail, stream.palette()).trim_end());
        }

        let written = if self.no_archive {
            Ok(None)
        } else {
            let files = self.archive_files(&examination).await;
            write_archive(output, &examination.nodes, &files).map(Some)
        };
        let archive_path = match &written {
            Ok(Some(path)) => Some(path.display().to_string()),
            _ => None,
        };

        // The JSON document is printed even if the archive could not be written.
        if self.cluster.json {
            show(&format!("{:#}", examination.json(archive_path.as_deref())));
        } else if let Some(file) = archive_path
            && file != "-"
        {
            show_fitted(&format!("\nthe collected data is in {file}"));
        }
        written?;

        self.exit_code(&examination)
    }

    /// Fails because there is no cluster to examine. `--json` still gets its document.
    async fn report_absence(&self, absence: Absence) -> Result<u8, CliError> {
        if self.cluster.json {
            let client = self.cluster.client_even_if_absent()?;
            let examination = Examination {
                nodes: collect::collect(&client).await.0,
                cluster_ids: Vec::new(),
                sourced_verdict: SourcedVerdict::of_absence(&absence, &client).await?,
                complaints: Vec::new(),
                is_protected: false,
                monitor: Err(absence.reason()),
            };
            print::json(&examination.json(None));
        }
        Err(absence.into())
    }

    /// Asks the nodes and the monitor, and diagnoses their answers.
    async fn examine(&self) -> Result<Examination, CliError> {
        let client = self.cluster.client_even_if_absent()?;
        let (nodes, routes) = collect::collect(&client).await;
        let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
        let cluster_id = nodes.iter().find_map(|node| node.report.as_ref()?.status.cluster_id.as_ref());
        let mut round =
            observe_through(&client, addresses.clone(), routes.relays, cluster_id, WATCH_LIMIT).await?;
        let cluster_ids = round.view.cluster_ids.clone();

        let monitor_verdict =
            self.verdict.ask_for_verdict(&cluster_ids, &addresses, self.cluster.ca.as_deref()).await;
        let monitor = match &monitor_verdict {
            Ok(_) => Ok(self.verdict.monitor(self.cluster.ca.clone())),
            Err(why) => Err(why.clone()),
        };
        let mut sourced_verdict = SourcedVerdict::best(monitor_verdict, &round);
        sourced_verdict.not_checked = routes.remark;

        // If the verdict has no answers on protection, the command derives them from what it has seen itself.
        let own_answers = || Protection::new(&round.view, &round.incidents);
        let is_protected = sourced_verdict.verdict.protection.get_or_insert_with(own_answers).protected;

        // The diagnosis uses the monitor's limits if the monitor names them.
        if let Some(limits) = &sourced_verdict.limits {
            round.limits = limits.clone();
        }
        let mut complaints = diagnose(&sourced_verdict.verdict, &round, &nodes);
        complaints
            .extend(sourced_verdict.monitor_faults.iter().map(|fault| diagnose::monitor_complaint(fault)));
        complaints.sort_by_key(|complaint| complaint.severity);

        Ok(Examination { nodes, cluster_ids, sourced_verdict, complaints, is_protected, monitor })
    }

    /// Opens the place that `--output` names. Returns `None` without that option.
    async fn open_output(&self) -> Option<Output> {
        let path = self.output.clone()?;
        let target = Target::open_for_archive(&path).await;
        Some(Output { path, target })
    }

    /// Returns the archive's files that don't come from a node: the verdict, and the records of monitor and daemon.
    async fn archive_files(&self, examination: &Examination) -> Vec<NamedText> {
        let mut files =
            vec![("verdict.txt".to_owned(), examination.text(ProtectionDetail::Full, Palette::Plain))];

        let daemon = DaemonArgs::at(&self.recovery, self.cluster.ca.clone());
        let (monitor_files, daemon_file) = tokio::join!(
            records::monitor_files(&examination.monitor, &examination.nodes),
            records::daemon_file(&daemon, &examination.cluster_ids)
        );
        files.extend(monitor_files);
        files.push(daemon_file);
        files
    }

    /// Returns the command's exit code. Fails if no node has responded.
    fn exit_code(&self, examination: &Examination) -> Result<u8, CliError> {
        if examination.nodes.iter().all(|node| node.report.is_none()) {
            let tried: Vec<_> = examination.nodes.iter().map(|node| node.address.as_str()).collect();
            return Err(CliError::CouldNotTell(format!(
                "no coordinator responds (tried {})",
                tried.join(", ")
            )));
        }

        let has_problem = examination.complaints.iter().any(|complaint| complaint.severity != Severity::Note);
        let lacks_protection = self.require_protection && !examination.is_protected;
        Ok(if has_problem || lacks_protection { EXIT_NOT_SO } else { 0 })
    }
}

impl Examination {
    /// Returns true during an outage, or if there is a fault while a node does not respond.
    fn is_urgent(&self) -> bool {
        let misses_a_node = self.nodes.iter().any(|node| node.report.is_none());
        let has_fault = self.complaints.iter().any(|complaint| complaint.severity == Severity::Fault);
        self.sourced_verdict.is_outage() || (misses_a_node && has_fault)
    }

    /// Renders the verdict, the complaints and the protection as text.
    fn text(&self, detail: ProtectionDetail, palette: Palette) -> String {
        let Examination { nodes, sourced_verdict, complaints, .. } = self;

        // Scripts read the first line.
        let answered = nodes.iter().filter(|node| node.report.is_some()).count();
        let all_clear = if complaints.is_empty() { "; no problems found" } else { "" };
        let mut text = format!("{answered} of {} nodes respond{all_clear}\n", nodes.len());

        text.push_str(&(sourced_verdict.headline(palette) + "\n"));
        let remarks = [
            sourced_verdict.next_step_unless_given(),
            sourced_verdict.source_line(),
            sourced_verdict.not_checked_line(),
        ];
        text.extend(remarks.iter().flatten().map(|line| print::visible(line) + "\n"));

        for complaint in complaints {
            // The complaint about an outage only repeats the headline.
            if complaint.what == sourced_verdict.verdict.service.headline {
                continue;
            }
            text.push('\n');
            text.extend(message_lines(&complaint.message(), palette).into_iter().map(|line| line + "\n"));
        }

        let Some(answers) = &sourced_verdict.verdict.protection else { return text };
        let protection_text = match detail {
            ProtectionDetail::OneLine => {
                format!(
                    "\n{} (--require-protection shows the details)\n",
                    protection::summary(answers, palette)
                )
            }
            ProtectionDetail::Full => {
                let given_advice =
                    Vec::from_iter(complaints.iter().map(|complaint| complaint.advice.as_str()));
                protection::text(answers, &given_advice, Timestamp::now(), palette)
            }
        };
        text.push_str(&protection_text);
        text
    }

    /// Returns the document that `--json` prints.
    fn json(&self, archive_path: Option<&str>) -> Value {
        let nodes: Vec<Value> = self
            .nodes
            .iter()
            .map(|node| json!({"address": node.address, "node_id": node.node_id(), "error": node.error}))
            .collect();
        json!({
            "verdict": self.sourced_verdict,
            "complaints": self.complaints,
            "nodes": nodes,
            "archive": archive_path,
        })
    }
}

/// Writes the archive to `output`, or else to a default place. Returns the archive's path.
fn write_archive(
    output: Option<Output>,
    nodes: &[NodeObservation],
    files: &[NamedText],
) -> Result<PathBuf, CliError> {
    let Some(Output { path, target }) = output else { return write_default_archive(nodes, files) };

    let written = match target {
        // An existing file must be kept. `archive::create` refuses to overwrite it, but `Target::write` would not.
        Ok(Target::File(_)) => archive::create(&path, nodes, files),
        Ok(stream) => stream.write(|out| archive::write(out, nodes, files)),
        Err(error) => Err(error),
    };
    written.map_err(|source| write_error(&path, source))?;
    Ok(path)
}

/// Writes the archive into the current directory or, if that fails, into the directory for temporary files.
fn write_default_archive(nodes: &[NodeObservation], files: &[NamedText]) -> Result<PathBuf, CliError> {
    let name = format!("holdfast-doctor-{}.tar.gz", Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    if archive::create(Path::new(&name), nodes, files).is_ok() {
        return Ok(PathBuf::from(name));
    }

    let path = std::env::temp_dir().join(name);
    archive::create(&path, nodes, files).map_err(|source| write_error(&path, source))?;
    Ok(path)
}

fn write_error(path: &Path, source: std::io::Error) -> CliError {
    CliError::Io { what: format!("writing {}", program::input::full_path(path).display()), source }
}
