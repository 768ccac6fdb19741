//! The option `--env`, and the client's side of passing variables by name ([`api::variables`]).

use crate::submit::screen::Screen;
use crate::submit::send::post_until_answered;
use api::ErrorCode;
use api::task::Requirements;
use api::variables::{LABEL, LABEL_VALUE, PassedNames, Variables};
use api::worker::{WorkerList, WorkerState, satisfies};
use cli_base::{CliError, print};
use client::{Client, Repeat};
use runners::Mask;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::env::VarError;
use std::path::Path;
use std::time::Duration;

/// The time between two offers, which is how long tasks wait for their values after a change of leader.
const OFFER_INTERVAL: Duration = Duration::from_secs(2);
/// The time limit of a repeated offer. It is short, because a request to a hung leader takes all of it.
const OFFER_LIMIT: Duration = Duration::from_secs(5);
/// At most this many workers of an earlier release are named.
const SHOWN_WORKERS: usize = 5;

/// One variable for the tasks of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EnvOption {
    /// `--env KEY=VALUE`, which the cluster stores with the tasks.
    Stored(String, String),
    /// `--env NAME`, which must be set here.
    ByName(String),
    /// A variable that is passed by name wherever it is set.
    ByNameIfSet(String),
}

impl EnvOption {
    /// Parses the option's value, for clap.
    pub fn parse(text: &str) -> Result<EnvOption, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => {
                Ok(EnvOption::Stored(name.to_owned(), value.to_owned()))
            }
            None if !text.is_empty() => Ok(EnvOption::ByName(text.to_owned())),
            _ => Err(format!("{text:?} is neither NAME nor KEY=VALUE")),
        }
    }

    pub fn name(&self) -> &str {
        let (EnvOption::Stored(name, _) | EnvOption::ByName(name) | EnvOption::ByNameIfSet(name)) = self;
        name
    }
}

/// The options that count. Of those with the same name, that is the last.
fn effective(options: &[EnvOption]) -> impl Iterator<Item = &EnvOption> {
    let is_last = |(at, option): &(usize, &EnvOption)| {
        options[at + 1..].iter().all(|later| later.name() != option.name())
    };
    options.iter().enumerate().filter(is_last).map(|(_, option)| option)
}

/// The variables that were given with their values.
pub fn stored(options: &[EnvOption]) -> Vec<(String, String)> {
    let pair = |option: &EnvOption| match option {
        EnvOption::Stored(name, value) => Some((name.clone(), value.clone())),
        _ => None,
    };
    effective(options).filter_map(pair).collect()
}

/// The variables that a run passes by name, with their values. Without any, no method contacts the cluster.
#[derive(Debug, Default)]
pub struct Passed {
    variables: Variables,
}

impl Passed {
    /// Takes the values from the environment of this process.
    pub fn read(options: &[EnvOption]) -> Result<Passed, CliError> {
        let mut variables = Variables::default();
        for option in effective(options) {
            let name = option.name();
            let fault = match (option, std::env::var(name)) {
                (EnvOption::Stored(..), _) | (EnvOption::ByNameIfSet(_), Err(VarError::NotPresent)) => {
                    continue;
                }
                (_, Ok(value)) => {
                    variables.values.insert(name.to_owned(), value);
                    continue;
                }
                (_, Err(VarError::NotPresent)) => "it is not set in this shell; export it",
                (_, Err(VarError::NotUnicode(_))) => {
                    "its value is not UTF-8; encode it, for example in Base64"
                }
            };
            return Err(CliError::Usage(format!(
                "can't pass {} by name (--env): {fault}",
                print::visible(name)
            )));
        }

        if let Some(why) = variables.excess() {
            return Err(CliError::Usage(format!("{why}. Set the others on the workers")));
        }

        let passed = Passed { variables };
        for (name, value) in stored(options) {
            passed.refuse_in(&format!("--env {}=…", print::visible(&name)), &[value])?;
        }
        Ok(passed)
    }

    pub fn is_empty(&self) -> bool {
        self.variables.values.is_empty()
    }

    pub fn names(&self) -> Vec<String> {
        self.variables.values.keys().cloned().collect()
    }

    pub fn values(&self) -> &BTreeMap<String, String> {
        &self.variables.values
    }

    /// The entry of a task's `env` that tells its worker to fetch the values.
    pub fn task_variable(&self, run_id: &str) -> Option<(String, String)> {
        (!self.is_empty()).then(|| PassedNames::new(run_id, &self.variables).variable())
    }

    /// The label that a worker needs. One of an earlier release would run the task without the variables.
    pub fn worker_label(&self) -> Option<(String, String)> {
        (!self.is_empty()).then(|| (LABEL.to_owned(), LABEL_VALUE.to_owned()))
    }

    pub fn mask(&self) -> Mask {
        Mask::new(self.variables.values.values().map(String::as_str))
    }

    /// Fails if there are variables, for a command that ends before its tasks do. `remedy` says how to make it wait.
    pub fn refuse_without_client(&self, remedy: &str) -> Result<(), CliError> {
        if self.is_empty() {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "can't pass {} by name, because only a waiting command can give the values to a new leader: {remedy}, or use \
             --env KEY=VALUE for a value that the cluster may store",
            self.listed_names()
        )))
    }

    /// Fails if a value is in one of these texts, which the cluster stores and the workers need unchanged.
    ///
    /// A path, or a word such as `integration` or `shop.settings`, is let through, because it gets there by chance.
    pub fn refuse_in(&self, place: &str, texts: &[impl AsRef<str>]) -> Result<(), CliError> {
        let all_texts = Vec::from_iter(texts.iter().map(AsRef::as_ref)).join("\0");
        let is_exposed = |secret: &String| {
            let is_word = secret.chars().all(|c| c.is_ascii_lowercase() || "._".contains(c));
            !is_word && !Path::new(secret).exists() && Mask::is_spelled_in(secret, &all_texts)
        };

        for (name, value) in &self.variables.values {
            if Mask::secrets_in(value).iter().any(is_exposed) {
                let name = print::visible(name);
                return Err(CliError::Usage(format!(
                    "the value of {name} is in {place}, which the cluster stores: read the variable on the worker \
                     instead, or pass --env {name}=\"${name}\" if it is no secret"
                )));
            }
        }
        Ok(())
    }

    /// Gives the leader the values, before the first task is submitted.
    pub async fn offer(
        &self,
        client: &Client,
        run_id: &str,
        give_up_after: Duration,
        screen: &Screen,
    ) -> Result<(), CliError> {
        if self.is_empty() {
            return Ok(());
        }
        match post_until_answered(client, &offer_path(run_id), &self.variables, give_up_after, screen).await {
            Ok(IgnoredAny) => Ok(()),
            Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => {
                Err(CliError::CouldNotTell(format!(
                    "can't pass {} by name, because a node is of an earlier release: upgrade all nodes, or use \
                 --env KEY=VALUE for a value that the cluster may store",
                    self.listed_names()
                )))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Repeats the offer until the future is dropped, because a new leader does not have the values.
    pub async fn keep_offering(&self, client: &Client, run_id: &str) -> ! {
        if self.is_empty() {
            std::future::pending::<!>().await;
        }

        let client = client.with_deadline(OFFER_LIMIT);
        loop {
            tokio::time::sleep(OFFER_INTERVAL).await;
            // An error that lasts shows in the tasks, which fail with its reason.
            let _ =
                client.post::<_, IgnoredAny>(&offer_path(run_id), &self.variables, Repeat::Idempotent).await;
        }
    }

    /// Names the running workers that lack nothing of these requirements but [`Self::worker_label`], if there are any.
    pub async fn describe_outdated_workers(
        &self,
        client: &Client,
        requirements: &Requirements,
    ) -> Option<String> {
        let (label, _) = self.worker_label()?;
        let mut others = requirements.clone();
        others.labels.remove(&label);

        let WorkerList { mut workers, .. } = client.get("/api/workers").await.ok()?;
        workers.retain(|worker| {
            matches!(worker.state, WorkerState::Active | WorkerState::Busy)
                && satisfies(&others, &worker.labels, &worker.resources)
                && !worker.labels.contains_key(&label)
        });
        if workers.is_empty() {
            return None;
        }

        let ids: Vec<String> =
            workers.iter().take(SHOWN_WORKERS).map(|worker| print::visible(&worker.worker_id)).collect();
        Some(format!(
            "this run leaves out {} of an earlier release, which can't take variables by name: upgrade {}",
            print::counted(workers.len(), "worker"),
            ids.join(", ")
        ))
    }

    fn listed_names(&self) -> String {
        print::visible(&self.names().join(", "))
    }
}

fn offer_path(run_id: &str) -> String {
    format!("/api/runs/{}/variables", program::percent_encode(run_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_option_of_a_name_counts() {
        let options =
            ["A", "PATH=/bin", "A=b=c", "PATH", "EMPTY="].map(|text| EnvOption::parse(text).unwrap());

        assert_eq!(stored(&options), [("A".into(), "b=c".into()), ("EMPTY".into(), String::new())]);
        assert_eq!(Passed::read(&options).unwrap().names(), ["PATH"]);
    }

    #[test]
    fn only_a_flag_requires_its_variable_to_be_set() {
        let name = || "NOT_SET_ANYWHERE".to_owned();

        assert!(Passed::read(&[EnvOption::ByName(name())]).is_err());
        assert!(Passed::read(&[EnvOption::ByNameIfSet(name())]).unwrap().is_empty());
    }
}
