//! `holdfast kubernetes rotate`: orders a rotation, and follows it while the controller carries it out.

use super::Error;
use super::record::Record;
use super::rotation::{Progress, Rotation, name_of};
use super::secrets::{AUTHORITY, Annotations, Found, Secret};
use crate::backups::in_utc;
use cli_base::print;
use jiff::Timestamp;
use kubernetes::Api;
use site::keys::{Kind, Phase};
use std::time::{Duration, Instant};

/// How often the command looks at the record.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);
/// How long the command waits for one thing. A worker may need minutes to drain.
const WAIT_LIMIT: Duration = Duration::from_secs(15 * 60);

/// Replace one kind of key without an outage. This takes five to ten minutes, and continues if you interrupt the command.
#[derive(Debug, Clone, clap::Args)]
pub struct RotateArguments {
    /// What to replace.
    pub kind: Kind,
    /// Take only the next of the three steps, so that you can update clients that the controller does not manage.
    #[arg(long)]
    pub step: bool,
}

/// Orders the rotation, and returns when it is complete. With `--step`, it returns after one step.
pub async fn rotate(api: &Api, arguments: RotateArguments) -> Result<(), Error> {
    let RotateArguments { kind, step } = arguments;
    let record = loop {
        // The controller may have saved the record since it was read.
        match order(api, kind, step).await {
            Err(Error::Conflict { .. }) => tokio::time::sleep(FOLLOW_INTERVAL).await,
            ordered => break ordered?,
        }
    };

    if let (None, Some(end)) = (&record.rotation, record.unreported) {
        let at = in_utc(Timestamp::from_second(end.at_s.cast_signed()).unwrap_or_default());
        print::out(&format!(
            "An earlier command's rotation ended at {at}, so no new one was begun. For another, run this command again."
        ));
    }

    match follow(api, kind).await? {
        Some(phase) => {
            print::out("This step is finished.");
            if let Some(advice) = advice_after(kind, phase) {
                print::out(advice);
            }
            let name = name_of(kind);
            print::out(&format!("Take the next one with: holdfast kubernetes rotate {name} --step"));
        }
        None => {
            print::out("The rotation is complete: the old credentials are refused on every new connection.");
            if kind != Kind::ClusterSecret {
                print::out("Update any copies that you made of the Secrets, and log in again.");
            }
        }
    }
    for namespace in &record.given_up_namespaces {
        print::out(&format!(
            "warning: holdfast-ci in the namespace {namespace} was out of reach when this command began. The controller's log says why."
        ));
    }
    if !record.supplied.is_empty() {
        let names = Vec::from_iter(record.supplied).join(", ");
        print::out(&format!("What is in your own Secrets was not replaced: {names}."));
    }
    Ok(())
}

/// Saves the order in the record, and returns that.
async fn order(api: &Api, kind: Kind, is_stepwise: bool) -> Result<Record, Error> {
    let now_s = tokens::now_s();
    let mut found = Found::read(api, &[]).await?;
    if found.get(AUTHORITY).is_none() && found.managed().next().is_none() {
        return Err(Error::NoKeys);
    }

    let mut record = match Record::open(&found, &api.namespace()?, now_s) {
        Err(Error::RecordLost { .. }) if kind == Kind::Ca => Record::recover(&found, now_s)?,
        opened => opened?,
    };
    record.order_rotation(kind, is_stepwise, now_s)?;
    record.save(api, &mut found).await?;
    Ok(record)
}

/// Prints the rotation's progress until it is complete, or until it stops after a step. Returns that step.
async fn follow(api: &Api, kind: Kind) -> Result<Option<Phase>, Error> {
    let mut announced = None;
    let mut last_wait = String::new();
    let mut waiting_since = Instant::now();
    loop {
        let Some(stored) = Secret::read(api, AUTHORITY).await? else {
            return Err(Error::RecordLost { namespace: api.namespace()? });
        };
        let mut record = Record::parse(&stored)?;
        let Some(Rotation { phase, progress, .. }) = record.rotation.as_mut().filter(|it| it.kind == kind)
        else {
            record.unreported.take_if(|end| end.kind == kind);
            match Secret::write(api, AUTHORITY, Some(&stored), &record.files(), Annotations::new()).await {
                Err(Error::Conflict { .. }) => continue,
                written => return written.map(|_| None),
            }
        };
        let phase = *phase;
        if announced.replace(phase) != Some(phase) {
            print::out(phase.announcement());
            last_wait.clear();
        }

        match progress {
            Progress::WaitsFor(wait) if *wait != last_wait => {
                print::out(&format!("  Waiting for {wait}."));
                last_wait.clone_from(wait);
                waiting_since = Instant::now();
            }
            Progress::WaitsFor(_) if waiting_since.elapsed() > WAIT_LIMIT => {
                return Err(Error::StillWaiting { waits_for: last_wait });
            }
            Progress::WaitsFor(_) => {}
            Progress::Finished | Progress::Reported => {
                *progress = Progress::Reported;
                match Secret::write(api, AUTHORITY, Some(&stored), &record.files(), Annotations::new()).await
                {
                    Err(Error::Conflict { .. }) => {}
                    written => return written.map(|_| Some(phase)),
                }
            }
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}

/// What the operator must do for other clients before the next step.
fn advice_after(kind: Kind, phase: Phase) -> Option<&'static str> {
    match (kind, phase) {
        (Kind::Ca | Kind::MonitorCa, Phase::Add) => Some("Give your own clients the new ca.crt now."),
        (Kind::TokenSecret | Kind::Passwords, Phase::Use) => Some("Give your own clients new tokens now."),
        _ => None,
    }
}
