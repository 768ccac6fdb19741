//! Holds a run's new tasks until the cluster has taken them.
//!
//! A run submits for as long as it lasts, so maintenance, a limit or a full disk can interrupt that. The run must
//! keep reporting the batches that end meanwhile, so the outbox returns after each failed request.

use super::GIVE_UP_RUNNING;
use crate::submit::screen::Screen;
use crate::submit::send::{self, OutgoingTask};
use crate::submit::watch::Watch;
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

    /// Submits tasks until one request fails, and adds those that the cluster has taken to the watch.
    pub async fn flush(
        &mut self,
        client: &Client,
        watch: &mut Watch,
        screen: &Screen,
    ) -> Result<(), ClientError> {
        if self.failed_tries.as_ref().is_some_and(|tries| tries.last_at.elapsed() < send::PAUSE) {
            return Ok(());
        }

        while !self.tasks.is_empty() {
            match send::try_first_batch(client, &self.tasks).await {
                Ok(count) => watch.add(self.tasks.drain(..count).map(|task| task.task_id)),
                Err(error) => return self.note_failure(error, screen),
            }
            self.failed_tries = None;
        }
        Ok(())
    }

    /// Returns the error if it is not worth another try.
    fn note_failure(&mut self, error: ClientError, screen: &Screen) -> Result<(), ClientError> {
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
        Ok(())
    }
}
