//! PURE. Finds typing errors in a receiver's integrations without Alertmanager, which the operator's machine may lack.
//! An *integration* is one way in which Alertmanager delivers alerts, such as `slack_configs`.
//!
//! Every release of Alertmanager adds keys. So an unknown key is an error only if it is nearly a known one. `amtool` on
//! the monitor's host checks the rest, also before anything changes.

use serde_json::{Map, Value};

const SUFFIX: &str = "_configs";
const INTEGRATIONS: &str = "discord_configs email_configs incidentio_configs jira_configs mattermost_configs \
    msteams_configs msteamsv2_configs opsgenie_configs pagerduty_configs pushover_configs rocketchat_configs \
    slack_configs sns_configs telegram_configs victorops_configs webex_configs webhook_configs wechat_configs";
const COMMON_KEYS: &str = "send_resolved http_config timeout";
/// The keys of the integrations that most teams use.
const KEYS: [(&str, &str); 8] = [
    ("webhook_configs", "url url_file max_alerts"),
    ("discord_configs", "webhook_url webhook_url_file content title message username avatar_url"),
    ("msteams_configs", "webhook_url webhook_url_file title summary text"),
    (
        "email_configs",
        "to from hello smarthost auth_username auth_password auth_password_file auth_secret auth_identity headers \
         html text require_tls tls_config",
    ),
    (
        "opsgenie_configs",
        "api_key api_key_file api_url message description source details entity responders actions tags note \
         priority update_alerts",
    ),
    (
        "pagerduty_configs",
        "routing_key routing_key_file service_key service_key_file url client client_url description details \
         images links source severity class component group",
    ),
    (
        "slack_configs",
        "api_url api_url_file app_url app_token app_token_file channel username color title title_link pretext \
         text fields short_fields footer fallback callback_id icon_emoji icon_url image_url thumb_url link_names \
         mrkdwn_in actions",
    ),
    (
        "telegram_configs",
        "api_url bot_token bot_token_file chat_id message_thread_id message disable_notifications parse_mode",
    ),
];
/// A key that is this many letters away from a known one counts as a typing error.
const MAX_TYPO_LETTERS: usize = 2;

/// Checks the names and keys of one receiver's integrations. The error quotes no values, because they are secrets.
pub(crate) fn check(integrations: &Map<String, Value>) -> Result<(), String> {
    for (name, entries) in integrations {
        check_spelling(name, INTEGRATIONS)?;
        if !name.ends_with(SUFFIX) {
            return Err(format!("it has a key that is no integration, such as `slack{SUFFIX}`"));
        }

        let entries = entries.as_array().filter(|entries| entries.iter().all(Value::is_object));
        let entries = entries.ok_or_else(|| format!("`{name}` must be a list of objects: [{{…}}]"))?;

        let Some((_, own_keys)) = KEYS.iter().find(|(known, _)| known == name) else { continue };
        let known = format!("{COMMON_KEYS} {own_keys}");
        for key in entries.iter().filter_map(Value::as_object).flat_map(Map::keys) {
            check_spelling(key, &known).map_err(|why| format!("`{name}`: {why}"))?;
        }
    }
    Ok(())
}

/// Fails if `key` is nearly, but not exactly, one of the words in `known`.
fn check_spelling(key: &str, known: &str) -> Result<(), String> {
    let distances = known.split_whitespace().map(|name| (strsim::damerau_levenshtein(key, name), name));
    match distances.min() {
        Some((1..=MAX_TYPO_LETTERS, meant)) => Err(format!("unknown key `{key}`; did you mean `{meant}`?")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn fault(integrations: Value) -> Option<String> {
        check(integrations.as_object().unwrap()).err()
    }

    #[test]
    fn a_typing_error_is_named_without_the_secret_beside_it() {
        for (integrations, named) in [
            (json!({"slack_config": [{"api_url": "s3cret"}]}), "did you mean `slack_configs`?"),
            (json!({"pagerduty_configs": [{"routing_kye": "s3cret"}]}), "did you mean `routing_key`?"),
            (json!({"webhook_configs": {"url": "s3cret"}}), "must be a list"),
            (json!({"https://hooks.example/s3cret": []}), "no integration"),
        ] {
            let why = fault(integrations).unwrap();
            assert!(why.contains(named) && !why.contains("s3cret"), "{why}");
        }
    }

    #[test]
    fn what_a_later_alertmanager_may_know_is_accepted() {
        assert_eq!(fault(json!({"pigeon_configs": [{"loft": 1}]})), None);
        assert_eq!(fault(json!({"slack_configs": [{"channel": "#ops", "message_text": "hello"}]})), None);
    }
}
