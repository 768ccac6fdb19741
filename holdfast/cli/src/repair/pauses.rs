//! `repair pause` and `repair resume`.
//!
//! `repair resume node-1` names a node, so a user may expect the same of `repair pause node-1`. But scripts rely on that
//! word being the reason. So only a user at a terminal is asked, and everybody else is told what was done.

use super::DaemonArgs;
use super::status::{describe_unpaused_repair, paused_node_line};
use cli_base::roll_call::{ANSWER_LIMIT as NODE_LIMIT, RollCall};
use cli_base::{CliError, EXIT_NOT_SO, connection, print};
use program::shell_word;
use program::units::Span;
use reqwest::Method;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::num::NonZeroU32;
use std::time::Duration;
use triage::evidence::daemon_api::DaemonHealth;
use triage::evidence::daemon_orders::{OrderAnswer, PauseRequest};

/// What a user means by a reason that begins with the name of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Meaning {
    OneNode,
    AllNodes,
}

impl DaemonArgs {
    /// Pauses the repair of one node, or of all nodes. `why` has the words of the reason.
    pub(super) async fn pause(
        &self,
        node: Option<String>,
        lasts_seconds: Option<u32>,
        why: &[String],
    ) -> Result<u8, CliError> {
        let (None, Some((first_word, other_words))) = (&node, why.split_first()) else {
            return self.send_pause(node, lasts_seconds, why).await;
        };

        // A script's pause must not wait for the look-up of the name.
        let has_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        if !has_terminal {
            let code = self.send_pause(None, lasts_seconds, why).await?;
            if self.is_node(first_word).await {
                print::say(&print::name(&format!(
                    "note: {first_word} was taken as the reason, and repair is paused for every node. To pause it for \
                     one node, run `holdfast repair resume`, and pause again with --node {}",
                    shell_word(first_word)
                )));
            }
            return Ok(code);
        }

        if self.is_node(first_word).await && ask_for_meaning(first_word)? == Meaning::OneNode {
            return self.send_pause(Some(first_word.clone()), lasts_seconds, other_words).await;
        }
        self.send_pause(None, lasts_seconds, why).await
    }

    async fn send_pause(
        &self,
        node: Option<String>,
        lasts_seconds: Option<u32>,
        why: &[String],
    ) -> Result<u8, CliError> {
        let message = pause_message(node.as_deref(), lasts_seconds);
        let order = PauseRequest::pause(node, &why.join(" "), lasts_seconds.and_then(NonZeroU32::new));
        let answer: Value = self.ask(Method::POST, "/api/brake", Some(&json!(order))).await?;
        Ok(self.print_answer(&answer, &message))
    }

    /// Whether `word` is the id of a node. False if neither the daemon nor the nodes can tell.
    async fn is_node(&self, word: &str) -> bool {
        let Ok(health) = self.ask::<DaemonHealth>(Method::GET, "/api/health", None).await else {
            return false;
        };
        if !health.node_ids.is_empty() {
            return health.node_ids.iter().any(|id| id == word);
        }

        // A daemon of an earlier release does not list its nodes.
        let cluster = connection::usual_cluster(self.ca.as_deref());
        let Some(client) = cluster.and_then(|cluster| cluster.client().ok()) else { return false };
        RollCall::take(&client, NODE_LIMIT).await.names().contains(word)
    }

    /// Ends one pause. It names the pauses that remain, and says how to end them.
    pub(super) async fn resume(&self, node: Option<String>) -> Result<u8, CliError> {
        let before: DaemonHealth = self.ask(Method::GET, "/api/health", None).await?;
        let order = json!(PauseRequest::resume(node.clone()));
        let answer: Value = self.ask(Method::POST, "/api/brake", Some(&order)).await?;

        let has_colleagues_pause = OrderAnswer::read(&answer).on == Some(true);
        let result = ResumeResult::new(&before, node.as_deref(), has_colleagues_pause);
        let code = self.print_answer(&answer, &result.summary);

        // With `--json`, standard output has the daemon's answer and nothing else.
        if self.json && !result.remaining.is_empty() {
            print::say(&print::visible(&result.summary));
        }
        for line in &result.remaining {
            let line = print::visible(line);
            if self.json { print::say(&line) } else { print::out(&line) }
        }
        Ok(if result.has_failed { EXIT_NOT_SO } else { code })
    }
}

/// Asks the user at the terminal whether to pause `node` alone.
fn ask_for_meaning(node: &str) -> Result<Meaning, CliError> {
    let shown = print::name(node);
    print::say(&format!(
        "{shown} is a node. Pause the repairs of {shown} only? Type yes for that, or all to pause every node with this \
         reason. Anything else pauses nothing:"
    ));

    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(|error| CliError::NotSo(format!("nothing was paused: can't read your answer: {error}")))?;
    parse_meaning(&answer).ok_or_else(|| {
        CliError::NotSo(format!("nothing was paused; to pause one node, use --node {}", shell_word(&shown)))
    })
}

fn parse_meaning(answer: &str) -> Option<Meaning> {
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Some(Meaning::OneNode),
        "a" | "all" => Some(Meaning::AllNodes),
        _ => None,
    }
}

/// The command that ends the pause of `node`, or of all nodes.
fn resume_command(node: Option<&str>) -> String {
    let option = node.map(|node| format!(" --node {}", shell_word(node))).unwrap_or_default();
    format!("`holdfast repair resume{option}`")
}

/// Returns the message that confirms a pause, and says how the pause ends.
fn pause_message(node: Option<&str>, lasts_seconds: Option<u32>) -> String {
    let of_node = node.map(|node| format!(" of {node}")).unwrap_or_default();
    let mut end = format!("until {}", resume_command(node));
    if let Some(seconds) = lasts_seconds {
        end = format!("for {}, or {end}", Span::from(Duration::from_secs(seconds.into())));
    }
    format!("automatic repair{of_node} is paused {end}; alerts continue")
}

/// What the user is told of an order to resume that the daemon has accepted.
#[derive(Debug)]
struct ResumeResult {
    summary: String,
    /// How to end each pause that remains.
    remaining: Vec<String>,
    /// Whether the order has ended no pause, and the repairs that it names are still off.
    has_failed: bool,
}

impl ResumeResult {
    /// `before` is the daemon's health before the order. `has_colleagues_pause` is whether a colleague still pauses what
    /// the order names.
    fn new(before: &DaemonHealth, node: Option<&str>, has_colleagues_pause: bool) -> ResumeResult {
        let summary = match node {
            _ if has_colleagues_pause => "one pause has ended, but automatic repair stays paused".to_owned(),
            Some(node) => node_resume_message(before, node),
            None => describe_unpaused_repair(before, None),
        };

        let mut remaining = Vec::new();
        if has_colleagues_pause {
            remaining.push(format!("to end your colleagues' pauses too, run {} again", resume_command(node)));
        }
        let is_paused_with_all = node.is_some() && before.brake.is_some();
        if is_paused_with_all {
            remaining.push(format!("to end the pause of all nodes, run {}", resume_command(None)));
        }
        for (other, by) in before.paused_nodes.iter().filter(|(other, _)| Some(other.as_str()) != node) {
            let command = resume_command(Some(other.as_str()));
            remaining.push(format!("{}; to end that, run {command}", paused_node_line(other, by)));
        }

        let had_own_pause = node.is_some_and(|node| before.paused_nodes.contains_key(node));
        ResumeResult { summary, remaining, has_failed: is_paused_with_all && !had_own_pause }
    }
}

/// Returns the message that confirms an order to resume the repair of `node`. `health` is from before the order.
fn node_resume_message(health: &DaemonHealth, node: &str) -> String {
    let was_paused = health.paused_nodes.contains_key(node);
    let outcome = if was_paused {
        format!("the pause of {node} has ended")
    } else {
        // Another daemon may have a pause that has not reached this one.
        format!("this daemon knew of no pause of {node}")
    };

    match &health.brake {
        Some(why) => format!("{outcome}, but all repair is paused: {why}"),
        None if was_paused => describe_unpaused_repair(health, Some(node)),
        None => format!("{outcome}; {}", describe_unpaused_repair(health, Some(node))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resume_says_if_the_node_was_not_paused() {
        let mut health = DaemonHealth::default();
        health.paused_nodes.insert("a".into(), "ada".into());
        assert_eq!(node_resume_message(&health, "a"), "automatic repair of a is on");
        assert_eq!(
            node_resume_message(&health, "b"),
            "this daemon knew of no pause of b; automatic repair of b is on"
        );

        health.brake = Some("upgrade".into());
        assert!(node_resume_message(&health, "a").starts_with("the pause of a has ended, but all"));
        assert!(node_resume_message(&health, "b").starts_with("this daemon knew of no pause of b, but all"));
    }

    #[test]
    fn a_resume_that_leaves_the_node_paused_says_how_to_end_that_and_fails_if_it_ended_nothing() {
        let mut before = DaemonHealth { brake: Some("node-2".into()), ..DaemonHealth::default() };
        let of_all = "to end the pause of all nodes, run `holdfast repair resume`";

        let without_effect = ResumeResult::new(&before, Some("node-2"), false);
        assert!(without_effect.has_failed);
        assert_eq!(without_effect.remaining, [of_all]);

        before.paused_nodes.insert("node-2".into(), "ada: a new disk".into());
        let one_of_two = ResumeResult::new(&before, Some("node-2"), false);
        assert!(!one_of_two.has_failed);
        assert_eq!(one_of_two.remaining, [of_all]);

        let of_all_nodes = ResumeResult::new(&before, None, false);
        assert!(!of_all_nodes.has_failed);
        assert!(of_all_nodes.remaining[0].ends_with("`holdfast repair resume --node node-2`"));
    }

    #[test]
    fn only_a_clear_answer_pauses_anything() {
        let meanings = ["Yes\n", " all ", "\n", "no", ""].map(parse_meaning);
        assert_eq!(meanings, [Some(Meaning::OneNode), Some(Meaning::AllNodes), None, None, None]);
    }
}
