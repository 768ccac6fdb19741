//! `holdfast site rotate`: one apply for each step of a rotation.
//!
//! Invariant: a step begins only when every host has the last one, and every node says that it is in force.

use super::apply::{ApplyCommand, Run};
use super::{summary, wait, word};
use crate::{CliError, print};
use clap::ValueEnum;
use site::bundle::NODE_PORT;
use site::keys::{Kind, Phase};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Clients reread their token and their authorities within five seconds, and servers their certificate within two.
const REREAD: Duration = Duration::from_secs(7);

#[derive(Debug, clap::Args)]
pub struct RotateCommand {
    /// The site's folder.
    folder: PathBuf,
    /// What to replace.
    kind: Kind,
    /// Take only the next of the three steps, so that you can update clients that the site does not manage.
    #[arg(long)]
    step: bool,
    /// Take the next step in the folder alone. Install every host's bundle before you take another.
    #[arg(long)]
    no_ssh: bool,
    /// How long each wait may take. A worker's tasks and a backup have their own limits.
    #[arg(long, value_name = "N", default_value_t = 300)]
    timeout_seconds: u64,
}

pub fn unfinished(folder: &Path, kind: Kind) -> String {
    let name = kind.to_possible_value().unwrap_or_default();
    format!(
        "A rotation is unfinished. Take its next step with: holdfast site rotate {} {} --step",
        word(folder),
        name.get_name()
    )
}

impl RotateCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let options = ApplyCommand {
            folder: self.folder.clone(),
            timeout_seconds: self.timeout_seconds,
            ..ApplyCommand::default()
        };
        let mut run = Run::open(options)?;
        if let Some((other, _)) = run.site.state.rotation.filter(|(kind, _)| *kind != self.kind) {
            return Err(CliError::NotSo(unfinished(&self.folder, other)));
        }

        let has_own_certificate = run.site.description.monitor_certificate.is_some();
        if has_own_certificate && matches!(self.kind, Kind::Ca | Kind::MonitorCa) {
            print::out(
                "warning: this does not replace your certificate in `monitor_certificate`. If its key has leaked, have \
                 it revoked, replace its files, and apply.",
            );
        }

        if self.no_ssh {
            return self.step_in_folder(&mut run).await;
        }
        loop {
            run.converge().await?;
            settle(&run).await?;
            if run.site.state.rotation == Some((self.kind, Phase::Remove)) {
                run.site.state.rotation = None;
                run.folder.save(&run.site)?;
                print::out(
                    "The rotation is complete: the site's old credentials are refused on every new connection.",
                );
                break;
            }
            if self.step && run.site.state.rotation.is_some() && !run.site.state.is_step_finished {
                run.site.state.is_step_finished = true;
                run.folder.save(&run.site)?;
                print::out(&unfinished(&self.folder, self.kind));
                break;
            }
            self.advance(&mut run)?;
        }
        if self.kind != Kind::ClusterSecret {
            print::out(&format!(
                "Update any copies that you made of the files in {}, and back the folder up.",
                word(&self.folder)
            ));
        }
        if matches!(self.kind, Kind::Ca | Kind::MonitorCa)
            && run.site.state.rotation.is_none()
            && !has_own_certificate
        {
            print::out(
                "In every browser that trusted the monitor's old authority, delete that and add the new one.",
            );
        }
        summary::show(&run).await
    }

    fn advance(&self, run: &mut Run) -> Result<Phase, CliError> {
        let phase = run.site.rotate(self.kind, tokens::now_s())?;
        print::out(match phase {
            _ if self.kind == Kind::Passwords => "Replacing the passwords.",
            Phase::Add => "Step 1 of 3: accept the new key beside the old one.",
            Phase::Use => "Step 2 of 3: use the new key.",
            Phase::Remove => "Step 3 of 3: remove the old key.",
        });
        Ok(phase)
    }

    /// Only the nodes can be checked without ssh. If they missed a step, the next one would split the cluster.
    async fn step_in_folder(&self, run: &mut Run) -> Result<u8, CliError> {
        settle(run).await?;
        if self.advance(run)? == Phase::Remove {
            run.site.state.rotation = None;
        }
        run.folder.save(&run.site)?;
        print::out("Now write and install every host's bundle.");
        Ok(0)
    }
}

/// Waits until the site's keys are in force in every program.
async fn settle(run: &Run) -> Result<(), CliError> {
    let (client, reread) = (run.client()?, tokio::time::sleep(REREAD));
    for host in &run.site.description.nodes {
        let node = client.at(&format!("{host}:{NODE_PORT}"));
        wait(&format!("{host} has the site's present keys"), run.limit(), async || {
            let answer = node.get("/api/auth/keys").await.map_err(|e| e.to_string())?;
            if run.site.state.keys.are_in_force(Some(host), &answer) {
                Ok(())
            } else {
                Err("it has others; without ssh, install a new bundle on every host".into())
            }
        })
        .await?;
    }
    if run.site.state.rotation.is_some() {
        reread.await;
    }
    Ok(())
}
