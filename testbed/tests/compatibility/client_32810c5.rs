//! A client written against release 32810c5. It must keep compiling and working without a change.

use api::access::NodeAccess;
use api::condition::StatedReport;
use api::work::Work;
use client::http::Access;
use client::{Client, ClientError};

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let access = Access::default().without_proxy().with_logins_of(&addresses);
    let client = Client::with_access(addresses, access)?;
    assert!(!client.is_secure());
    assert_eq!(client.access().token_worker_id(), None::<String>);

    let NodeAccess { holder, rules: _ } = client.get("/api/auth/whoami").await?;
    assert!(!holder.verified);

    let StatedReport { report, stated } = client.get("/api/report").await?;
    assert!(report.witness.is_some() && stated.is_some());

    let work: Work = client.without_waiting_for_quorum().get("/api/work").await?;
    assert!(work.bad_workers.is_empty() && work.stall.is_none());
    Ok(())
}

/// The public items that the release added to those of b4aa6a8.
#[allow(unused_imports)]
const _: () = {
    use std::collections::BTreeMap;
    use std::time::Duration;

    {
        use api::holds::NODE_PAUSE;
        use api::metrics::{
            MONITOR_CONDITIONS, MONITOR_PROTECTION, PAGE_DRILL, RECOVERY_NODE_PAUSED, TASKS_STALLED,
            WORKER_HOLDS,
        };
        use api::{CLUSTER, MEMBERS, NO_QUORUM};
    }
    {
        use api::access::{
            KeyIds, NextStart, NodeKeys, Revocation, RevocationList, RevokeToken, TokenHolder,
        };
        literals! {
            NodeAccess { holder: TokenHolder, rules: BTreeMap<String, String> }
            KeyIds { token: Vec<String>, cluster: Vec<String>, authorities: Vec<String>,
                certificate: Option<String>, authority_keys: Vec<String>, issuer_keys: Vec<String> }
            NodeKeys { current: KeyIds, next_start: NextStart }
            NextStart { fault: Option<String>, keys: Option<KeyIds>, refuses_caller: bool }
            RevokeToken { token: Option<String>, id: Option<String> }
            Revocation { id: String, subject: Option<String>, by: String, revoked_at: jiff::Timestamp,
                expires_at: jiff::Timestamp }
            RevocationList { revocations: Vec<Revocation> }
        }
    }
    {
        use api::condition::Area::{Cluster, Credentials, Host, Other as OtherArea, Start};
        use api::condition::Program::{Daemon, Monitor, Node, Other as OtherProgram, Worker};
        use api::condition::{
            Area, Condition, LIFETIME, MAX_CONDITIONS, MAX_STATEMENTS, MAX_TEXT_BYTES, Program, Stated,
            Statement, line,
        };
        use api::drill::Drill;
        use api::protection::{Check, Safeguard};
        use api::witness::WitnessReport;
        literals! {
            Condition { reason: String, subject: String, area: Area, since: jiff::Timestamp, message: String,
                remedy: String, needs_operator: bool }
            Statement { program: Program, name: String, conditions: Vec<Condition>, checks: Vec<Check> }
            Stated { statements: Vec<Statement>, settings: BTreeMap<String, u64>, left_out: Vec<Safeguard>,
                metrics_port: Option<u16>, work: Work, drill: Option<Drill> }
            StatedReport { report: WitnessReport, stated: Option<Stated> }
        }
        let _: fn(Program) -> &'static str = Program::as_str;
        let _: fn(Program, String, Vec<Condition>) -> Statement = Statement::new;
        let _: fn(&mut Statement) = Statement::bound;
        let _: fn(&mut Stated) = Stated::bound;
        let _: fn(&str, usize) -> String = line;
    }
    {
        use api::drill::{Drill, PAGE, PROMETHEUS};
        literals! {
            Drill { id: String, kind: String, node: String, by: String, is_over: bool }
        }
        let _: fn(&Drill) -> bool = Drill::is_page;
        let _: fn(&Drill, &str, &[String]) -> bool = Drill::explains;
        let _: fn(&Drill, &str) -> String = Drill::subject;
        let _: fn(&mut Drill) = Drill::bound;
        let _: fn(&Drill) -> String = Drill::to_string;
    }
    {
        use api::history::HistoryState::{Blocked, Filling, Lost, Migrating, Whole};
        use api::history::{HistoryChanged, HistoryState, HistoryStatus, ImportHistory};
        literals! {
            ImportHistory { from: String }
            HistoryChanged { done: String, history: HistoryStatus }
        }
        let _ = |value: HistoryState| match value {
            Whole | Migrating | Filling | Blocked | Lost => {}
        };
        let _ = |status: HistoryStatus| {
            let _: HistoryState = status.state;
            let _: Option<u64> = status.missing_tasks;
            let _: String = status.detail;
            let _: Option<String> = status.instruction;
        };
        let _: fn(HistoryState, String) -> HistoryStatus = HistoryStatus::new;
        let _: fn(&api::cluster::PartHealth) -> HistoryStatus = HistoryStatus::of;
        let _: fn(&HistoryStatus) -> bool = HistoryStatus::is_whole;
    }
    {
        use api::admin::IntegrityCheck;
        use api::integrity::{CheckOutcome, CheckResult, Verification, is_out_of_memory};
        literals! {
            Verification { sound: bool, parts: Vec<CheckResult> }
        }
        let _ = |value: CheckOutcome| match value {
            CheckOutcome::Sound | CheckOutcome::CouldNotRun | CheckOutcome::Damaged => {}
        };
        let _: fn(CheckResult) -> IntegrityCheck = |result| result.check;
        let _: fn(IntegrityCheck, CheckOutcome) -> CheckResult = CheckResult::new;
        let _: fn(&CheckResult) -> CheckOutcome = CheckResult::outcome;
        let _: fn(&Verification) -> CheckOutcome = Verification::outcome;
        let _: fn(&str) -> bool = is_out_of_memory;
    }
    {
        use api::order::Change::{Cluster, Process, Submission};
        use api::order::{Change, HEADER, LEADER_TICKET_PATH, OWN_TICKET_PATH, Order, Ticket};
        literals! {
            Ticket { issuer: u64, term: u64, clock_ms: u64, index: u64 }
            Order { issuer: u64, term: u64, sent_ms: u64, expires_ms: u64, key: Option<u64>,
                after_index: Option<u64> }
        }
        let _: fn(&str) -> Option<Order> = Order::parse;
        let _: fn(&Order) -> String = Order::to_string;
        let _: fn(&str, &str) -> Option<Change> = Change::of;
        let _: fn(Change) -> &'static str = Change::ticket_path;
    }
    {
        use api::protection::Safeguard::{
            Agreement, Alertmanager, Backup, Disk, Expiry, Files, Monitor, Other, Prometheus, Reboot,
            Receivers, Restart, Spread, TestAlert,
        };
        use api::protection::{Answer, BACKUP_TOKEN, Check, MAX_CHECKS, Safeguard};
        literals! {
            Check { safeguard: Safeguard, subject: String, answer: Answer, evidence: String, remedy: String,
                at: Option<jiff::Timestamp> }
        }
        let _ = |value: Answer| match value {
            Answer::Yes | Answer::No | Answer::NotSetUp | Answer::Unknown => {}
        };
        let _: &[Safeguard] = &Safeguard::OPTIONAL;
        let _: &[Answer] = &Answer::ALL;
        let _: fn(Safeguard) -> &'static str = Safeguard::as_str;
        let _: fn(Answer) -> &'static str = Answer::as_str;
        let _: fn(Safeguard, String, Answer, String) -> Check = Safeguard::check;
        let _: fn(Check, String) -> Check = Check::remedy;
        let _: fn(Check, jiff::Timestamp) -> Check = Check::at;
        let _: fn(&mut Check) = Check::bound;
    }
    {
        use api::work::{
            AutomaticHold, Backlog, BadWorker, Flood, HoldWorker, LongTask, MAX_NAMED_WORKERS, Mismatch,
            Stall,
        };
        literals! {
            Work { automatic_hold_off: bool, bad_workers: Vec<BadWorker>, held_by_operator: Vec<String>,
                stall: Option<Stall>, backlog: Option<Backlog>, mismatch: Option<Mismatch>, flood: Option<Flood> }
            BadWorker { worker_id: String, evidence: String, failures: u32, confirmed: bool,
                not_held_because: Option<String> }
            Stall { requirement: Option<String>, quiet_ms: u64, waiting: u64, oldest: Vec<LongTask> }
            Backlog { waiting: u64, waited_ms: u64, owner: Option<String> }
            LongTask { task_id: String, worker_id: String, running_ms: u64, timeout_ms: u64 }
            Mismatch { requirement: String, formerly_met_by: Option<String> }
            Flood { limit: String, largest_group: Option<String>, submitter: Option<String> }
            HoldWorker { by: Option<String>, why: Option<String> }
            AutomaticHold { enabled: bool }
        }
        let _: fn(&Work, &api::worker::WorkerRecord) -> Option<String> = Work::remark_on;
        let _: fn(&mut Work) = Work::bound;
    }
    {
        use client::member::Unconfirmed;
        let _: fn(reqwest::Error) -> Unconfirmed = Unconfirmed::Silent;
        let _: fn(u16, String) -> Unconfirmed = Unconfirmed::Refused;
        let _: fn(&'static str) -> Unconfirmed = Unconfirmed::Stranger;
        let _: fn(Access) -> Result<Access, client::http::AccessError> = Access::with_system_authorities;
        let _ = async |client: Client, http: reqwest::Client, url: reqwest::Url, limit: Duration| {
            let _: Result<(), Unconfirmed> = client.confirm_peer("address", "cluster").await;
            let _: Result<(), Unconfirmed> = client::member::confirm(&http, "url", "cluster", limit).await;

            let secrets = [client.access().secrets(), client.access().secrets_sent_to(&url)];
            let response: reqwest::Response = client::order::send(http.post(url), limit).await.unwrap();
            let _: String = client::body::refusal_without(&secrets[0], response).await;
        };
    }
};
