//! A client written against release b4aa6a8. It must keep compiling and working without a change.

use api::probe::{PATH, Padded, ProbeAnswer};
use api::witness::WitnessReport;
use client::http::Access;
use client::{Client, ClientError, Repeat};

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let access = Access::default().without_proxy();
    assert_eq!(access.token_expiry(), None::<i64>);
    let client = Client::with_access(addresses, access)?;
    let answer: ProbeAnswer = client.post(PATH, &Padded::large(), Repeat::Idempotent).await?;
    assert!(answer.failure.is_none(), "{:?}", answer.failure);
    let WitnessReport { report, witness } = client.get("/api/report").await?;
    assert!(report.service.is_some() && witness.is_some());
    Ok(())
}

/// The public items that the release added to those of d1965f2.
#[allow(unused_imports)]
const _: () = {
    use api::cluster::CAUGHT_UP_ENTRIES;
    use api::holds::{
        DaemonCheckIn, DaemonCheckedIn, FILE, Holds, MAX_TAKE_OVERS, TakeOver, TakeOverState, max_version,
    };
    use api::metrics::{
        MONITOR_LINKS, MONITOR_OPEN_INCIDENT, MONITOR_SERVICE_SECONDS, MONITOR_START_BLOCKED,
        MONITOR_UNATTENDED, MONITOR_VERDICT, RECOVERY_START_BLOCKED,
    };
    use api::probe::Phase::{
        Admit, Answer, Authenticate, Commit, Connect, Forward, Handshake, LargeRequest, Other, Quorum,
        Resolve,
    };
    use api::probe::{ECHO_PATH, FAILOVER_PATH, FAILOVER_WAIT_MS, Failover, Phase, ProbeFailure, Suspicion};
    use api::service::{BACK_UP_FIRST, CheckIn, CheckedIn, RepairPause, ServiceReport};
    use api::witness::{DaemonState, HeldIncident, LinkQuality, Witness};
    use std::collections::BTreeMap;

    literals! {
        TakeOver { version: u64, state: TakeOverState, kind: String, nodes: Vec<String>, by: String }
        Holds { pause: RepairPause, take_overs: Vec<TakeOver> }
        DaemonCheckIn { check_in: CheckIn, take_overs: Vec<TakeOver>, state: Option<DaemonState> }
        DaemonCheckedIn { checked_in: CheckedIn, take_overs: Vec<TakeOver>, informed: Vec<String>,
            maintenance: bool }
        Padded { padding: String }
        Suspicion { address: String, is_first_request: bool }
        Failover { is_replaced: bool }
        ProbeAnswer { failure: Option<ProbeFailure>, padding: String }
        ProbeFailure { phase: Phase, detail: String }
        WitnessReport { report: ServiceReport, witness: Option<Witness> }
        Witness { links: BTreeMap<String, LinkQuality>, workers_silent_ms: Option<u64>,
            daemons: BTreeMap<String, DaemonState> }
        LinkQuality { interruptions: u64, shortest_rtt_ms: Option<f64> }
        DaemonState { guards: Vec<String>, incidents: Vec<HeldIncident>, suspected: Vec<HeldIncident>,
            webhook: Option<String>, moved_leadership_ms: Option<u64>,
            token_expires_at: Option<jiff::Timestamp>, limits: BTreeMap<String, f64> }
        HeldIncident { id: String, cause: String, nodes: Vec<String>, evidence: String, instruction: String,
            needs_operator: bool, alerted: bool }
    }
    let _ = |value: TakeOverState| match value {
        TakeOverState::Over | TakeOverState::Withdrawn | TakeOverState::Held => {}
    };
    let _: fn(u64) -> u64 = max_version;
    let _: fn(&mut Holds, &Holds) = Holds::merge;
    let _: fn(&Holds, &Holds) -> bool = Holds::includes;
    let _: fn(Holds, u64) -> Holds = Holds::liftable;
    let _: fn(&DaemonCheckedIn) -> Holds = DaemonCheckedIn::holds;
    let _: fn(Phase, String) -> ProbeFailure = Phase::failed;
    let _: fn(&str) -> String = client::http::proxy_note;
};
