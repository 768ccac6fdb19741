//! Runs a workload through a cluster's API, as its client and as its workers.

use super::STALL_LIMIT;
use super::workload::{Profile, TESTS_PER_TASK, Workload, list};
use crate::Error;
use api::ErrorCode;
use api::run::{BRANCH_LABEL, RunStarted};
use api::worker::{LeaseAnswer, LeasedTask, ResultVerdicts};
use client::{Client, Repeat};
use futures_util::future::try_join_all;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use serde_json::value::RawValue;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// With more than one worker, tasks end out of order and the nodes have work during a sync.
const WORKERS: usize = 2;
/// The project of the runs.
pub(super) const PROJECT: &str = "aged";

/// Has the nodes keep as few finished tasks in memory as they would if those came over weeks.
pub async fn keep_few_in_memory(client: &Client) -> Result<(), Error> {
    let settings = json!({"finished_tasks": 1_000, "finished_bytes": 16_000_000});
    post::<IgnoredAny>(client, "/api/settings", settings.to_string()).await.map(drop)
}

/// Submits and finishes every task, as fast as the cluster accepts them unless a rate is given.
pub async fn fill(client: &Client, workload: Workload, tasks_per_second: Option<u32>) -> Result<(), Error> {
    // The client backs off and tries again while the cluster is overloaded or unavailable.
    let (client, began) = (&client.with_deadline(STALL_LIMIT), Instant::now());
    let work = |index| async move {
        let id = format!("filler-{}-{index}", workload.profile.kind());
        let worker = Worker { client, id, profile: workload.profile };
        worker.register().await?;
        for group in workload.groups().skip(index).step_by(WORKERS) {
            if let Some(rate) = tasks_per_second {
                sleep_until(began + Duration::from_secs(group.start) / rate).await;
            }
            worker.run(group).await?;
        }
        worker.call::<IgnoredAny>("drain", json!({"stopped": true}).to_string()).await
    };
    try_join_all((0..WORKERS).map(work)).await.map(drop)
}

async fn post<T: DeserializeOwned>(client: &Client, path: &str, json: String) -> Result<T, Error> {
    let body =
        RawValue::from_string(json).map_err(|e| Error::Setting(format!("the body for {path}: {e}")))?;
    client.post(path, &body, Repeat::Idempotent).await.map_err(Error::client(format!("POST {path}")))
}

/// Submits tasks that only it can lease, and reports their results without running anything.
struct Worker<'a> {
    client: &'a Client,
    id: String,
    profile: Profile,
}

impl Worker<'_> {
    async fn register(&self) -> Result<(), Error> {
        let (id, kind) = (&self.id, self.profile.kind());
        let body = json!({"worker_id": id, "slots": 1_000, "types": [kind], "labels": {"filler": id}});
        post::<IgnoredAny>(self.client, "/api/workers/register", body.to_string()).await.map(drop)
    }

    async fn call<T: DeserializeOwned>(&self, action: &str, json: String) -> Result<T, Error> {
        post(self.client, &format!("/api/workers/{}/{action}", self.id), json).await
    }

    async fn run(&self, group: Range<u64>) -> Result<(), Error> {
        if self.profile != Profile::Suites {
            self.submit(group.clone(), None).await?;
            return self.finish(group).await;
        }
        let (id, tests) = (self.profile.task_id(group.start), (group.end - group.start) * TESTS_PER_TASK);
        // Every run is red, which would be an incident on any but a side branch.
        let new = json!({
            "run_id": id, "name": id, "project": PROJECT, "tests": tests, "grace_seconds": 600,
            "labels": {BRANCH_LABEL: "failing-tests"},
        });
        let RunStarted { run, .. } = post(self.client, "/api/runs", new.to_string()).await?;
        self.submit(group.clone(), Some(run)).await?;
        self.finish(group).await?;
        post::<IgnoredAny>(self.client, &format!("/api/runs/{run}/end"), "{}".into()).await.map(drop)
    }

    async fn submit(&self, group: Range<u64>, run: Option<u64>) -> Result<(), Error> {
        let (kind, run, mine) = (self.profile.kind(), json!(run), json!({"labels": {"filler": self.id}}));
        let common = format!(r#""type":"{kind}","run":{run},"max_retries":0,"requirements":{mine}"#);
        let tasks = list(group.map(|number| {
            let (id, config) = (self.profile.task_id(number), self.profile.config(number));
            format!(r#"{{"task_id":"{id}",{common},"config":{config}}}"#)
        }));
        post::<IgnoredAny>(self.client, "/api/tasks/batch", format!(r#"{{"tasks":[{tasks}]}}"#))
            .await
            .map(drop)
    }

    /// Leases the tasks until each result is accepted. The next lease returns those whose result was refused.
    async fn finish(&self, group: Range<u64>) -> Result<(), Error> {
        let (mut open, began, mut why) =
            (group.clone().count(), Instant::now(), "none was leased".to_owned());
        while open > 0 {
            if began.elapsed() > STALL_LIMIT {
                return Err(Error::Setting(format!("{open} of the tasks {group:?} did not finish: {why}")));
            }
            let leased = self.lease().await?;
            if leased.is_empty() {
                // A result whose outcome was unknown may have been accepted.
                open = self.count_unfinished(group.clone()).await?;
                continue;
            }
            let ResultVerdicts { results } = self.call("results", self.results(&leased)).await?;
            open = open.saturating_sub(results.iter().filter(|verdict| verdict.problem.is_none()).count());
            if let Some(problem) = results.into_iter().find_map(|verdict| verdict.problem) {
                why = problem.detail;
                sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    async fn count_unfinished(&self, group: Range<u64>) -> Result<usize, Error> {
        let mut unfinished = 0;
        for path in group.map(|number| format!("/api/tasks/{}", self.profile.task_id(number))) {
            let task: api::task::TaskRecord =
                self.client.get(&path).await.map_err(Error::client(format!("GET {path}")))?;
            unfinished += usize::from(!task.state.is_final());
        }
        Ok(unfinished)
    }

    async fn lease(&self) -> Result<Vec<LeasedTask>, Error> {
        match self.call("lease", json!({"slots": 1_000, "wait_ms": 2_000}).to_string()).await {
            // A worker counts as lost after it has waited long for a submission.
            Err(Error::Client { source, .. }) if source.code() == Some(ErrorCode::UnknownWorker) => {
                self.register().await.map(|()| Vec::new())
            }
            answer => answer.map(|LeaseAnswer { tasks, .. }| tasks),
        }
    }

    fn results(&self, leased: &[LeasedTask]) -> String {
        let times = format!(r#""started_at":"{0}","finished_at":"{0}""#, jiff::Timestamp::now());
        let results = list(leased.iter().filter_map(|LeasedTask { task_id: id, token, .. }| {
            let number = self.profile.number_of(id)?;
            let (status, result) = (self.profile.status(number), self.profile.result(number));
            Some(format!(
                r#"{{"task_id":"{id}","token":{token},"status":"{status}",{times},"result":{result}}}"#
            ))
        }));
        format!(r#"{{"results":[{results}]}}"#)
    }
}
