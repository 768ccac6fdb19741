//! `coordinator doctor`: looks at every node, says what is wrong and what to do, and packs what it saw into
//! one archive for closer inspection.
//!
//! [`collect`] asks each node on its own, so that a node which is missing, or a cluster without a
//! leader, takes nothing away from the rest. [`diagnose`] is pure. [`archive`] writes the file.
//! Secrets are removed by the nodes and once more here.

mod archive;
mod collect;
mod diagnose;

use super::verdict::{SourcedVerdict, VerdictArgs, look};
use super::{CliError, ClusterArgs, EXIT_NOT_SO, print};
use jiff::Timestamp;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

pub use diagnose::{Complaint, Severity, diagnose, is_unexplained};

/// Some findings take 10 s to hold.
const LOOK_LIMIT: Duration = Duration::from_secs(12);

/// Check every node, report problems with advice, and collect the data in an archive.
///
/// The archive holds each node's report, health, config, members, last log lines, log entries (without their
/// contents) and metrics, without secrets. Nodes that do not respond are listed.
///
/// Exit code 0: no problems found. 1: problems found. 2: no node responds, or the archive can't be written.
#[derive(Debug, clap::Args)]
pub struct DoctorCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    #[command(flatten)]
    verdict: VerdictArgs,
    /// The archive; by default holdfast-doctor-TIME.tar.gz in the current directory. An existing file is not
    /// overwritten.
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Do not write an archive.
    #[arg(long, conflicts_with = "output")]
    pub no_archive: bool,
}

impl DoctorCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let nodes = collect::collect(&self.cluster.client()?).await;
        let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
        let round = look(&self.cluster, addresses.clone(), LOOK_LIMIT).await?;
        let of_monitor =
            self.verdict.ask(&round.view.cluster_ids, &addresses, self.cluster.ca.as_deref()).await;
        let found = of_monitor.unwrap_or_else(|why| SourcedVerdict::own(&round, why));
        let complaints = diagnose(&found.verdict, &round, &nodes);
        let file = match self.no_archive {
            true => None,
            false => {
                let at = Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
                let path =
                    self.output.clone().unwrap_or_else(|| format!("holdfast-doctor-{at}.tar.gz").into());
                archive::write(&path, &nodes, &text(&found, &complaints, &nodes))
                    .map_err(|source| CliError::Io { what: format!("writing {}", path.display()), source })?;
                Some(path)
            }
        };
        if self.cluster.json {
            print::json(&json!({
                "verdict": found,
                "complaints": complaints,
                "nodes": nodes.iter().map(|n| json!({"address": n.address, "node_id": n.node_id(), "error": n.error})).collect::<Vec<_>>(),
                "archive": file.as_ref().map(|f| f.display().to_string()),
            }));
        } else {
            print::out(text(&found, &complaints, &nodes).trim_end());
            if let Some(file) = &file {
                print::out(&format!("\nthe collected data is in {}", file.display()));
            }
        }
        if nodes.iter().all(|node| node.report.is_none()) {
            let tried: Vec<_> = nodes.iter().map(|node| node.address.as_str()).collect();
            return Err(CliError::CouldNotTell(format!(
                "no coordinator responds (tried {})",
                tried.join(", ")
            )));
        }
        let wrong = complaints.iter().any(|complaint| complaint.severity != Severity::Note);
        Ok(if wrong { EXIT_NOT_SO } else { 0 })
    }
}

/// The verdict as text.
fn text(found: &SourcedVerdict, complaints: &[Complaint], nodes: &[collect::NodeObservation]) -> String {
    let answered = nodes.iter().filter(|node| node.report.is_some()).count();
    // Scripts read the first line.
    let all_clear = if complaints.is_empty() { "; no problems found" } else { "" };
    let mut text = format!("{answered} of {} nodes respond{all_clear}\n", nodes.len());
    let head = [Some(found.verdict.service.headline.clone()), found.next_step(), found.origin()];
    text.extend(head.iter().flatten().map(|line| print::visible(line) + "\n"));
    for complaint in complaints {
        let about = if complaint.nodes.is_empty() {
            String::new()
        } else {
            format!(" [{}]", complaint.nodes.join(", "))
        };
        text.push_str(&format!(
            "\n{}{about}: {}\n",
            complaint.severity.as_str(),
            print::visible(&complaint.what)
        ));
        if !complaint.advice.is_empty() {
            text.push_str(&format!("  do: {}\n", print::visible(&complaint.advice)));
        }
    }
    text
}
