//! Holds a run's new tasks until the cluster has taken them.
//!
//! A run submits for as long as it lasts, so maintenance, a limit or a full disk can interrupt that. The run must
//! keep reporting the batches that end meanwhile, so the outbox makes one try at a time and never waits.

use super::GIVE_UP_RUNNING;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use api::ErrorCode;
use client::{Client, ClientError};
use std::time::Instant;

#[derive(Default)]
pub struct Outbox {
    tasks: Vec<OutgoingTask>,
    failed_tries: Option<FailedTries>,
}

struct FailedTries {
    first_at: Instant,
    last_at: Instant,
}

impl Outbox {
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub fn push(&mut self, task: OutgoingTask) {
        self.tasks.push(task);
    }

    /// Tries to submit the tasks. Returns all their ids once that has succeeded, and none while it is worth another try.
    pub async fn flush(&mut self, client: &Client, screen: &Screen) -> Result<Vec<String>, ClientError> {
        if self.failed_tries.as_ref().is_some_and(|tries| tries.last_at.elapsed() < send::PAUSE) {
            return Ok(Vec::new());
        }

        let Err(error) = send::try_once(client, &self.tasks).await else {
            self.failed_tries = None;
            return Ok(self.tasks.drain(..).map(|task| task.task_id).collect());
        };

        // An operator decides how long maintenance lasts, so that time does not count.
        let now = Instant::now();
        let first_at = match &self.failed_tries {
            Some(tries) if error.code() != Some(ErrorCode::Maintenance) => tries.first_at,
            _ => now,
        };
        if !send::is_worth_retrying(&error) || now - first_at >= GIVE_UP_RUNNING {
            return Err(error);
        }

        if self.failed_tries.is_none() {
            screen.remark(&format!("further batches are not submitted yet, retrying: {error}"));
        }
        self.failed_tries = Some(FailedTries { first_at, last_at: now });
        Ok(Vec::new())
    }
}
