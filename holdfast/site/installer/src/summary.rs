//! The summary that ends an apply: it logs the operator in, shows how well the site is protected, and tries a task on
//! each worker.
//!
//! The monitor judges the protection by its answers to five questions, which `holdfast doctor` shows too.

use super::apply::SiteRun;
use super::{check, shell_path, wait_until, workers};
use cli_base::profile::{self, Profile};
use cli_base::style::Palette;
use cli_base::verdict::ask_monitor;
use cli_base::{CliError, EXIT_NOT_SO, print};
use client::{ClientError, http::Access};
use std::time::Duration;
use triage::protection::Protection;

/// How long the first scrapes and alerts of Prometheus may take to reach every program.
const PROMETHEUS_LIMIT: Duration = Duration::from_secs(120);
/// How long the programs' first checks of themselves may take.
const SELF_CHECK_LIMIT: Duration = Duration::from_secs(25);

/// What the monitor says about the site.
struct Assessment {
    /// The headline and the incidents, as text.
    lines: Vec<String>,
    protection: Protection,
}

/// Prints the summary, and returns the command's exit code.
pub async fn show(run: &SiteRun) -> Result<u8, CliError> {
    let profile = log_in(run)?;
    let code = show_protection(run, profile).await?;
    workers::check(run).await?;

    // The monitor has just answered whether a Prometheus of the team's own watches the site.
    if run.site.description.prometheus {
        check::receiver_warnings(&run.options.folder, &run.site)
            .iter()
            .for_each(|warning| print::out(warning));
    }
    check::print_advice(&run.options.folder, &run.site);
    cli_base::upgrade_notice::remind(&run.client()?).await;
    Ok(code)
}

/// Prints the monitor's assessment. Returns the exit code, which is not zero if the site is at risk.
async fn show_protection(run: &SiteRun, profile: Profile) -> Result<u8, CliError> {
    if run.options.skip.contains(&run.site.description.monitor) {
        print::out(
            "The monitor's host was skipped. `holdfast doctor` answers the five questions without it.",
        );
        return Ok(0);
    }

    let access = Access::load(None, profile.monitor_token, profile.monitor_ca_path.as_deref())
        .map_err(ClientError::from)?;
    let Assessment { lines, protection } = await_protection(run, &access).await?;

    print::out(&format!("\n{}", lines.join("\n")));
    // `holdfast doctor` omits the advice that its own complaints have given. This summary has no complaints.
    let no_complaints = [];
    print::out(&cli_base::protection::text(
        &protection,
        &no_complaints,
        jiff::Timestamp::now(),
        Palette::of_stdout(),
    ));
    print_monitoring_advice(run);

    Ok(if protection.is_at_risk() { EXIT_NOT_SO } else { 0 })
}

/// Waits until the monitor says that the site is protected. If that takes too long, returns what the monitor says then.
async fn await_protection(run: &SiteRun, access: &Access) -> Result<Assessment, CliError> {
    // A skipped host may be down, and then the long wait for Prometheus would be in vain.
    let waits_for_prometheus = run.site.description.prometheus && run.options.skip.is_empty();
    let limit = if waits_for_prometheus { PROMETHEUS_LIMIT } else { SELF_CHECK_LIMIT };

    let protected = wait_until("the site shows that it is protected", limit.min(run.timeout()), async || {
        let assessment = assess(run, access).await?;
        if assessment.protection.protected { Ok(assessment) } else { Err(assessment.protection.summary) }
    });
    if let Ok(assessment) = protected.await {
        return Ok(assessment);
    }

    assess(run, access)
        .await
        .map_err(|why| CliError::CouldNotTell(format!("every step was taken, but {why}")))
}

/// Asks the monitor once.
async fn assess(run: &SiteRun, access: &Access) -> Result<Assessment, String> {
    let url = run.site.monitor_url();
    let cluster_ids = run.site.state.cluster_id.as_slice();
    let answer = ask_monitor(&url, access, cluster_ids, &[]).await?;

    let lines = answer.lines(Palette::of_stdout());
    let protection = answer.verdict.protection.ok_or("the monitor has no answers yet")?;
    Ok(Assessment { lines, protection })
}

/// Tells the operator how to reach the monitor, and what is left to set up for alerts.
fn print_monitoring_advice(run: &SiteRun) {
    let site = &run.site;
    let url = site.monitor_url();
    let file = |name: &str| shell_path(&run.options.folder.join(name));

    print::out(&format!(
        "The monitor is at {url}. Log in as admin, with the password in {}.",
        file("client/admin.password")
    ));
    if !site.description.prometheus {
        print::out(&format!("The files for your Prometheus and Alertmanager are in {}.", file("prometheus")));
    } else if site.receivers.webhook.is_none() && site.receivers.dead_mans_switch.is_null() {
        print::out(&format!(
            "Every alert passes through {}. To hear if that host fails, set `dead-mans-switch` or `webhook` in {}.",
            site.description.monitor,
            file("receivers.json")
        ));
    }
}

/// Logs the operator in, by copying the site's profile over the user's own. Returns the site's profile.
///
/// A profile is the file that holds a login. If the user's profile is not from this site, it is kept.
fn log_in(run: &SiteRun) -> Result<Profile, CliError> {
    let site_path = run.folder.save_profile(&run.site)?;
    let site_profile = Profile::read(&site_path).map_err(CliError::Usage)?;

    // There is nothing to copy if the user has no place for a profile, or uses the site's file directly.
    let Some(user_path) = profile::path() else { return Ok(site_profile) };
    if user_path.canonicalize().is_ok_and(|path| path == site_path) {
        return Ok(site_profile);
    }

    let user_profile = Profile::read(&user_path).ok();
    let is_of_this_site = user_profile.as_ref().is_some_and(|profile| is_from_site(profile, &site_profile));
    if user_path.exists() && !is_of_this_site {
        print::out(&format!(
            "Your login was kept. For commands to this site: export {}={}",
            profile::VARIABLE,
            shell_path(&site_path)
        ));
    } else if user_profile.as_ref() != Some(&site_profile) {
        site_profile.write(&user_path).map_err(site::Error::file("write", &user_path))?;
    }
    Ok(site_profile)
}

/// Returns true if the user's profile looks like an earlier copy of the site's profile.
fn is_from_site(user_profile: &Profile, site_profile: &Profile) -> bool {
    // The site's profile names a token file in the site's folder.
    let is_from_this_folder = user_profile.token_file == site_profile.token_file;

    // A profile from another copy of that folder names another token file, but the same monitor.
    let is_from_copy_of_folder =
        user_profile.token_file.is_some() && user_profile.monitor == site_profile.monitor;

    is_from_this_folder || is_from_copy_of_folder
}
