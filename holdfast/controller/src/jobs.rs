//! `holdfast kubernetes controller`. Each of its jobs runs in rounds of its own, so that one that fails or hangs holds up
//! no other. A job keeps nothing in memory that a restart would miss.

use crate::backups::Schedule;
use crate::cluster::{Serving, client_of_controller};
use crate::events::{JobWatch, announce};
use crate::members::{Round, bring_in, remove_next, update_roster};
use crate::objects::{Pod, StatefulSet, node_name};
use crate::restore::Restorer;
use crate::roster::{Roster, Seat};
use crate::state::State;
use crate::{Error, keys, rollout};
use axum::Router;
use axum::routing::get;
use client::Client;
use kubernetes::Api;
use listener::connections::{Limit, serve};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const PROBE_PORT: u16 = 8060;
const PROBE_CONNECTIONS: usize = 16;

/// The pause between two rounds for the members, for rollouts, and for a restore.
const PAUSE: Duration = Duration::from_secs(2);
const KEYS_PAUSE: Duration = Duration::from_secs(30);
const KEYS_RETRY: Duration = Duration::from_secs(5);
const BACKUP_PAUSE: Duration = Duration::from_secs(20);
/// A failed backup loads a node, so the pause after it doubles up to this.
const LONGEST_BACKUP_RETRY: Duration = Duration::from_secs(1800);

#[derive(Debug, clap::Args)]
pub struct ControllerArguments {
    #[command(flatten)]
    keys: keys::Options,
    #[command(flatten)]
    schedule: Schedule,
}

/// What the jobs share.
pub struct Context<'a> {
    pub api: &'a Api,
    client: OnceLock<Client>,
}

impl Context<'_> {
    /// The client of the nodes. It fails until the job for the keys has written the token.
    pub fn client(&self) -> Result<&Client, Error> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = client_of_controller()?;
        Ok(self.client.get_or_init(|| client))
    }
}

impl ControllerArguments {
    /// Runs the jobs for ever. Returns only if they can't start.
    pub(crate) async fn run(self, api: &Api) -> Result<(), Error> {
        let has_output = false;
        otlp::log_format::init(&otlp::Export::off(), "holdfast-controller", has_output)
            .map_err(Error::Log)?;
        answer_probes().await?;
        tracing::info!(version = api::BUILD, "the controller has started");

        let context = Context { api, client: OnceLock::new() };
        tokio::join!(
            keep_keys(api, &self.keys),
            keep_members(&context),
            guard_rollouts(api),
            carry_out_restores(&context, self.keys.secure),
            take_backups(&context, &self.schedule),
        );
        Ok(())
    }
}

async fn answer_probes() -> Result<(), Error> {
    let listening = listener::bind::listen(None, PROBE_PORT).await;
    let socket =
        listening.map_err(|reason| Error::Io { what: format!("listen on port {PROBE_PORT}"), reason })?;
    let router: Router = Router::new().route("/api/health/live", get(|| async { "ok\n" }));
    tokio::spawn(serve(socket, router.into(), Limit::new(PROBE_CONNECTIONS), None, CancellationToken::new()));
    Ok(())
}

async fn keep_keys(api: &Api, options: &keys::Options) {
    let mut watch = JobWatch::new("SecretsNotKept");
    loop {
        let outcome = keys::keep(api, options).await.map_err(Error::from);
        let pause = if outcome.is_ok() { KEYS_PAUSE } else { KEYS_RETRY };
        watch.note(api, outcome).await;
        sleep(pause).await;
    }
}

async fn keep_members(context: &Context<'_>) {
    let mut watch = JobWatch::new("MembersDiffer");
    let mut last_roster = None;
    loop {
        watch.note(context.api, members_round(context, &mut last_roster).await).await;
        sleep(PAUSE).await;
    }
}

async fn members_round(context: &Context<'_>, last_roster: &mut Option<Roster>) -> Result<(), Error> {
    let api = context.api;
    let state = match State::read(api).await? {
        Some(state) => state,
        None => State::create(api).await?,
    };
    let set = StatefulSet::read(api).await?;
    let Round { roster, serving } = update_roster(api, context.client(), &state, &set).await?;
    if let Some(last) = last_roster.replace(roster.clone()) {
        announce_changes(api, &last, &roster).await;
    }

    // During a restore, the nodes are in two clusters, and the one that serves may be the old one.
    if state.order(&set)?.is_some_and(|order| !order.is_finished()) {
        return Ok(());
    }
    let serving = match serving {
        Err(Error::NoLeader(None)) if roster.is_shrinking() => return Err(Error::RemovalWithoutLeader),
        serving => serving?,
    };

    let removal = remove_next(context.client()?, &roster, &serving).await;
    let joining = bring_in_all(context, &roster, &serving).await;
    removal.and(joining)?;

    // Members that were there before the roster may be above the count. They stay, but need their pods.
    let pods = roster.count.max(set.spec.replicas);
    match roster.ordinals(Seat::Member).into_iter().find(|ordinal| *ordinal >= pods) {
        Some(ordinal) => Err(Error::MemberWithoutPod { node: node_name(ordinal) }),
        None => Ok(()),
    }
}

/// Helps every node that should be a member and is none. Returns the first failure.
async fn bring_in_all(context: &Context<'_>, roster: &Roster, serving: &Serving) -> Result<(), Error> {
    let members = serving.ordinals();
    let mut outcome = Ok(());
    for seat in [Seat::Invited, Seat::Open] {
        for ordinal in roster.ordinals(seat).into_iter().filter(|ordinal| !members.contains(ordinal)) {
            // A pod that the last lowering is still stopping would rejoin, get a vote, and be gone.
            let pod = context.api.get::<Pod>(&Pod::path(context.api, ordinal)?).await?;
            if pod.is_some_and(|pod| pod.is_stopping()) {
                continue;
            }

            match bring_in(context.client()?, serving, ordinal, seat).await {
                Ok(done) => announce(context.api, "Rejoining", &done).await,
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
    }
    outcome
}

async fn announce_changes(api: &Api, before: &Roster, after: &Roster) {
    if before.count != after.count {
        announce(
            api,
            "CountChanged",
            &format!("the count has changed from {} to {}", before.count, after.count),
        )
        .await;
    }

    let changes = [
        (Seat::Member, "MemberJoined", "is a member"),
        (Seat::Retired, "MemberRemoved", "is no member, because the count was lowered"),
        (
            Seat::Removed,
            "MemberRemoved",
            "was removed from the cluster, and rejoins when the count is raised",
        ),
    ];
    for (seat, reason, predicate) in changes {
        for ordinal in after.ordinals(seat).into_iter().filter(|ordinal| before.seat(*ordinal) != Some(seat))
        {
            announce(api, reason, &format!("{} {predicate}", node_name(ordinal))).await;
        }
    }
}

async fn guard_rollouts(api: &Api) {
    let mut watch = JobWatch::new("RolloutHeld");
    loop {
        watch.note(api, rollout::round(api).await).await;
        sleep(PAUSE).await;
    }
}

async fn carry_out_restores(context: &Context<'_>, is_secure: bool) {
    let mut watch = JobWatch::new("RestoreUnfinished");
    let mut restorer = Restorer::new(is_secure);
    loop {
        watch.note(context.api, restorer.round(context).await).await;
        sleep(PAUSE).await;
    }
}

async fn take_backups(context: &Context<'_>, schedule: &Schedule) {
    let mut watch = JobWatch::new("BackupFailed");
    let mut pause = BACKUP_PAUSE;
    loop {
        let outcome = schedule.take_if_due(context).await;
        pause = match &outcome {
            Err(Error::Program { .. }) => LONGEST_BACKUP_RETRY.min(2 * pause),
            _ => BACKUP_PAUSE,
        };
        watch.note(context.api, outcome).await;
        sleep(pause).await;
    }
}
