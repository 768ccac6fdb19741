//! A client written against release 0.5.0. It must keep compiling and working without a change.

use api::outcome::WorkerOutcomes;
use client::{Client, ClientError};

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let access = client::http::Access::default().without_proxy();
    let client = Client::with_access(addresses, access)?.with_tracestate("vendor=1");

    let outcomes: WorkerOutcomes = client.get("/api/work/outcomes").await?;
    assert!(outcomes.worse_than_peers.is_empty());
    Ok(())
}

/// The public items that the release added to those of 0.4.0.
#[allow(clippy::type_complexity)]
const _: () = {
    use std::collections::BTreeMap;

    /// Names the fields of structs that can't be written as literals, because they are `non_exhaustive`.
    macro_rules! fields {
        ($($name:ident { $($field:ident: $type:ty),* })*) => {
            $(let _ = |value: $name| { $(let _: $type = value.$field;)* };)*
        };
    }

    {
        use api::check_in::DaemonFacts;
        use api::last_words::PastCrash;
        use api::page::{Escalation, MAX_PAGES, SentPage};
        let _: usize = MAX_PAGES;
        let _: fn(&SentPage) -> bool = SentPage::is_resolved;
        fields! {
            DaemonFacts { pages: Vec<SentPage> }
            PastCrash { ago_ms: Option<u64> }
            Escalation { kind: String, nodes: Vec<String>, is_critical: bool }
            SentPage { id: String, opened_ms: u64, incident: String, sender: String,
                escalations: Vec<Escalation>, cause: String, resolved_ms: Option<u64> }
        }
    }
    {
        use api::metrics::{MONITOR_ALERT, MONITOR_RED_PROJECT, RUNS_JUDGED};
        let _ = [&MONITOR_ALERT, &MONITOR_RED_PROJECT, &RUNS_JUDGED];
        let _ = |text: String| api::openmetrics::answer_scrape(None, None, text);
    }
    {
        use api::outcome::{Harm, Outcome, RedProject, Setback};
        use api::past::{FailingTasks, WorkTrends};
        use api::report::NodeFacts;
        let _ = Outcome::Cancelled;
        let _ = [Harm::Limited, Harm::Blocking, Harm::Shared];
        fields! {
            WorkerOutcomes { worse_than_peers: Vec<String> }
            Setback { harm: Harm }
            RedProject { project: String, branch: Option<String>, first_red_commit: Option<String>,
                evidence: String }
            WorkTrends { red_projects: Vec<RedProject>, is_stall_overdue: bool }
            FailingTasks { harm: Harm }
            NodeFacts { missed_workers: Vec<String>, blocked_callers: Vec<String> }
        }
    }
    {
        use api::run::{
            BRANCH_ROLE_LABEL, BY_CI, BY_PERSON, MAIN_BRANCHES, MAIN_ROLE, MAX_FAILURES_LABEL,
            RunDescription, SIDE_ROLE, STARTER_LABEL, TRACE_LABEL,
        };
        let _: [&str; 4] = [BRANCH_ROLE_LABEL, MAX_FAILURES_LABEL, STARTER_LABEL, TRACE_LABEL];
        let _: [&str; 4] = [BY_CI, BY_PERSON, MAIN_ROLE, SIDE_ROLE];
        let _: &[&str] = &MAIN_BRANCHES;
        let _: &str = api::worker::ARCH_LABEL;
        fields! {
            RunDescription { project: Option<String>, started_by: Option<String>,
                labels: BTreeMap<String, String> }
        }
    }
    {
        use api::timeline::{LARGEST_GROUP_LABEL, Part, PathStretch, RunTimeline, Speedup, WaitReason};
        let _: &str = LARGEST_GROUP_LABEL;
        let _ = [WaitReason::Maintenance, WaitReason::HeldWorkers, WaitReason::Other];
        let _ = [Speedup::Resume, Speedup::SplitGroup];
        let _: [fn(WaitReason) -> &'static str; 2] = [WaitReason::as_str, WaitReason::title];
        let _: fn(Part, Option<WaitReason>) -> &'static str = Part::title_with;
        let _: fn(&RunTimeline) -> Vec<(Part, Option<WaitReason>, f64)> = RunTimeline::shares;
        fields! {
            RunTimeline { waits: BTreeMap<WaitReason, f64> }
            PathStretch { reason: Option<WaitReason> }
        }
    }
    {
        use client::http::Access;
        let _: fn(&Access) -> bool = Access::has_service_token;
        let _ = Access::tls_trust;
    }
};
