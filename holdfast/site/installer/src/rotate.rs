//! `holdfast site rotate`: replaces a key while the cluster serves.
//!
//! A rotation has three steps, which [`Phase`] names: accept the new key, use it, and remove the old key. Hosts that are
//! one step apart accept each other. Passwords are the exception: they are replaced in a single step, `Phase::Remove`.
//!
//! A step first changes the keys in the site's folder, and `state.rotation` there names the latest step. An apply then
//! brings those keys to the hosts. So the folder can be one step ahead of the hosts.
//!
//! Invariant: a step begins only when every host has the previous step, and every node reports that step's keys.

use super::apply::{ApplyCommand, SiteRun};
use super::{shell_path, summary, wait_until};
use clap::ValueEnum;
use cli_base::{CliError, print};
use site::bundle::NODE_PORT;
use site::keys::{Kind, Phase};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the programs need to load new credentials. Clients reread their token and their authorities within five
/// seconds, and servers reread their certificate within two.
const REREAD_TIME: Duration = Duration::from_secs(7);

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

/// Returns the message that tells the operator how to continue an unfinished rotation.
pub fn unfinished_notice(folder: &Path, kind: Kind) -> String {
    let name = kind.to_possible_value().unwrap_or_default();
    format!(
        "A rotation is unfinished. Take its next step with: holdfast site rotate {} {} --step",
        shell_path(folder),
        name.get_name()
    )
}

/// Returns what the operator must do because a rotation has changed the site's folder.
fn folder_advice(folder: &Path, kind: Kind) -> String {
    let folder = shell_path(folder);
    if kind == Kind::ClusterSecret {
        // No client uses the cluster secret, so its rotation changes none of the files that the operator hands out.
        format!("The keys in {folder} have changed, so back the folder up.")
    } else {
        format!("Update any copies that you made of the files in {folder}, and back the folder up.")
    }
}

impl RotateCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let options = ApplyCommand {
            folder: self.folder.clone(),
            timeout_seconds: self.timeout_seconds,
            ..ApplyCommand::default()
        };
        let mut run = SiteRun::open(options)?;
        if let Some((unfinished_kind, _)) = run.site.state.rotation
            && unfinished_kind != self.kind
        {
            return Err(CliError::NotSo(unfinished_notice(&self.folder, unfinished_kind)));
        }

        // The team may supply the monitor's certificate. The site then does not issue it, and can't replace it.
        let has_team_certificate = run.site.description.monitor_certificate.is_some();
        let replaces_monitor_ca = matches!(self.kind, Kind::Ca | Kind::MonitorCa);
        if has_team_certificate && replaces_monitor_ca {
            print::out(
                "warning: this does not replace your certificate in `monitor_certificate`. If its key has leaked, have \
                 it revoked, replace its files, and apply.",
            );
        }

        if self.no_ssh {
            return self.step_in_folder(&mut run).await;
        }
        self.take_steps(&mut run).await?;

        print::out(&folder_advice(&self.folder, self.kind));
        let is_complete = run.site.state.rotation.is_none();
        if replaces_monitor_ca && is_complete && !has_team_certificate {
            print::out(
                "In every browser that trusted the monitor's old authority, delete that and add the new one.",
            );
        }
        summary::show(&run).await
    }

    /// Takes the remaining steps of the rotation, or only one step with `--step`.
    async fn take_steps(&self, run: &mut SiteRun) -> Result<(), CliError> {
        loop {
            // Bring the hosts to the folder's latest step. The first pass needs this too, because an interrupted command
            // may have left the folder one step ahead of the hosts.
            run.converge().await?;
            await_keys_in_force(run).await?;

            if run.site.state.rotation == Some((self.kind, Phase::Remove)) {
                run.site.state.rotation = None;
                run.folder.save(&run.site)?;
                print::out(
                    "The rotation is complete: the site's old credentials are refused on every new connection.",
                );
                return Ok(());
            }

            // With `--step`, each command reports one step as finished, and notes that in `is_step_finished`. If no
            // rotation has begun, or an earlier command has reported the latest step, this command goes on to the next.
            let has_step_to_report = run.site.state.rotation.is_some() && !run.site.state.is_step_finished;
            if self.step && has_step_to_report {
                run.site.state.is_step_finished = true;
                run.folder.save(&run.site)?;
                print::out(&unfinished_notice(&self.folder, self.kind));
                return Ok(());
            }

            self.begin_next_step(run)?;
        }
    }

    /// Moves the site's keys in memory to the next step, announces that step, and returns it.
    fn begin_next_step(&self, run: &mut SiteRun) -> Result<Phase, CliError> {
        let phase = run.site.rotate(self.kind, tokens::now_s())?;
        print::out(if self.kind == Kind::Passwords {
            "Replacing the passwords."
        } else {
            phase.announcement()
        });
        Ok(phase)
    }

    /// Takes the next step in the folder alone, for `--no-ssh`.
    async fn step_in_folder(&self, run: &mut SiteRun) -> Result<u8, CliError> {
        // Check that every node has the latest step. Otherwise the nodes could end up two steps apart, and refuse each
        // other. The other programs can't be checked without ssh, so the operator has to see to those.
        await_keys_in_force(run).await?;

        if self.begin_next_step(run)? == Phase::Remove {
            run.site.state.rotation = None;
        }
        run.folder.save(&run.site)?;
        print::out("Now write and install every host's bundle.");
        Ok(0)
    }
}

/// Waits until every node reports the site's keys. During a rotation, also waits until the other programs have had time
/// to reread their credentials.
async fn await_keys_in_force(run: &SiteRun) -> Result<(), CliError> {
    let client = run.client()?;
    // This timer runs while the nodes are being asked.
    let reread = tokio::time::sleep(REREAD_TIME);

    for host in &run.site.description.nodes {
        let node = client.at(&format!("{host}:{NODE_PORT}"));
        wait_until(&format!("{host} has the site's present keys"), run.timeout(), async || {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rotation_advises_a_backup_of_the_folder() {
        for kind in Kind::value_variants() {
            let advice = folder_advice(Path::new("prod"), *kind);
            assert!(advice.contains("back the folder up"), "{kind:?}: {advice}");
        }
    }
}
