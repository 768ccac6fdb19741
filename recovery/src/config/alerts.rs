//! Who is alerted when the daemon needs an operator.

use crate::act::alert_messages::Links;
use program::config::ConfigError;
use program::secrets::without_login;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use triage::evidence::alerting::MAX_NAME_CHARS;

/// The `alerts` section of the config.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AlertsConfig {
    /// A webhook that takes JSON.
    #[serde(default)]
    pub webhook_url: Option<String>,
    /// File that holds the webhook's URL, if the URL is a secret.
    #[serde(default)]
    pub webhook_url_file: Option<PathBuf>,
    /// What incidents call the webhook, such as `#ops in Slack`.
    #[serde(default)]
    pub webhook_name: Option<String>,
    /// The form of the messages that the webhook expects.
    #[serde(default)]
    pub webhook_format: WebhookFormat,
    /// File with the bearer token that the webhook wants.
    #[serde(default)]
    pub token_file: Option<PathBuf>,
    /// The address of each Alertmanager in the group, written as in Prometheus's config.
    #[serde(default)]
    pub alertmanager_urls: Vec<String>,
    /// Authorities to trust for the receivers, besides the system's.
    #[serde(default)]
    pub ca_path: Option<PathBuf>,
    /// Labels that alerts in Alertmanager's form get, such as `cluster`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Address of the runbooks: each alert links to its section.
    #[serde(default)]
    pub runbooks: Option<String>,
    /// Address of Grafana: each alert links to a dashboard.
    #[serde(default)]
    pub grafana: Option<String>,
    /// Address of the monitor's pages, for a link to the incident.
    #[serde(default)]
    pub cluster_view: Option<String>,
}

/// The form of the messages that the daemon posts to the webhook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    #[default]
    Holdfast,
    /// The notifications that Alertmanager sends to its own webhooks.
    Alertmanager,
}

/// Omits all fields, because the path of a webhook is often its password.
impl std::fmt::Debug for AlertsConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AlertsConfig").finish_non_exhaustive()
    }
}

impl AlertsConfig {
    /// Where the links of alerts lead. Everyone who gets an alert sees them, so a login is left out.
    pub fn links(&self) -> Links {
        Links {
            cluster_name: self.labels.get("cluster").cloned(),
            runbooks: self.runbooks.as_deref().map(without_login),
            grafana: self.grafana.as_deref().map(without_login),
            cluster_view: self.cluster_view.as_deref().map(without_login),
        }
    }

    /// The webhook's URL, from the config or from its file. `None` if no webhook is configured.
    pub fn webhook(&self) -> Result<Option<reqwest::Url>, String> {
        let text = match (&self.webhook_url, &self.webhook_url_file) {
            (Some(url), _) => url.clone(),
            (None, Some(file)) => {
                program::private::warn_if_exposed("alerts.webhook_url_file", file);
                program::input::read_text(file).map_err(|e| format!("can't read {}: {e}", file.display()))?
            }
            (None, None) => return Ok(None),
        };
        parse_http_url(&text).map(Some)
    }

    /// What incidents call the webhook at `url`: its configured name, or else its service's domain.
    pub fn name_of_webhook(&self, url: &reqwest::Url) -> String {
        if let Some(name) = &self.webhook_name {
            return name.trim().to_owned();
        }
        let place = url.domain().map_or(url.host_str().unwrap_or_default(), without_subdomains);
        format!("webhook at {place}")
    }

    /// Where each Alertmanager takes alerts.
    pub fn alertmanagers(&self) -> Result<Vec<reqwest::Url>, String> {
        let alerts_url =
            |url: &String| parse_http_url(&format!("{}/api/v2/alerts", url.trim().trim_end_matches('/')));
        self.alertmanager_urls.iter().map(alerts_url).collect()
    }

    /// A warning for each label whose name only newer Alertmanagers take.
    pub fn doubtful_labels(&self) -> impl Iterator<Item = String> {
        let is_classic = |name: &str| {
            name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let has_alertmanager = !self.alertmanager_urls.is_empty();
        let doubtful = self.labels.keys().filter(move |name| has_alertmanager && !is_classic(name));
        doubtful.map(|name| {
            format!("`alerts.labels`: Alertmanager before 0.27 refuses every alert with the label {name:?}; use letters, digits and _, and no digit first")
        })
    }

    pub(super) fn check(&self, errors: &mut Vec<ConfigError>) {
        if self.webhook_url.is_some() && self.webhook_url_file.is_some() {
            let why = "has no effect beside `alerts.webhook_url`; name one of them";
            errors.push(ConfigError::invalid("alerts.webhook_url_file", why));
        }
        if let Some(Err(why)) = self.webhook_url.as_deref().map(parse_http_url) {
            errors.push(ConfigError::invalid("alerts.webhook_url", why));
        }
        if self.webhook_name.as_deref().is_some_and(|name| !is_name(name)) {
            let why = format!(
                "must be one line of 1 to {MAX_NAME_CHARS} characters, and no URL, because everyone who sees an incident can read it"
            );
            errors.push(ConfigError::invalid("alerts.webhook_name", why));
        }
        if let Err(why) = self.alertmanagers() {
            errors.push(ConfigError::invalid("alerts.alertmanager_urls", why));
        }
    }
}

fn is_name(name: &str) -> bool {
    let length = name.trim().chars().count();
    (1..=MAX_NAME_CHARS).contains(&length) && !name.contains("://") && !name.contains(char::is_control)
}

/// The end of a host name, such as `slack.com`. Some services put a webhook's secret into the first part.
fn without_subdomains(domain: &str) -> &str {
    let domain = domain.trim_end_matches('.');
    let mut labels = domain.rsplit('.');
    let is_country = labels.next().is_some_and(|last| last.len() == 2);
    let is_registry = labels.next().is_some_and(|label| ["ac", "co", "com", "net", "org"].contains(&label));

    // Below an ending such as `co.uk`, the service's name is the third label.
    let kept_labels = if is_country && is_registry { 3 } else { 2 };
    domain.rmatch_indices('.').nth(kept_labels - 1).map_or(domain, |(dot, _)| &domain[dot + 1..])
}

/// Parses an HTTP or HTTPS URL. The error does not include the URL, which may be a secret.
fn parse_http_url(text: &str) -> Result<reqwest::Url, String> {
    let url = reqwest::Url::parse(text.trim()).map_err(|e| format!("is no address: {e}"))?;
    match url.scheme() {
        "http" | "https" if url.has_host() => Ok(url),
        _ => Err("must begin with http:// or https://".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_checked_and_never_shown() {
        let config = |url: &str| AlertsConfig { webhook_url: Some(url.into()), ..AlertsConfig::default() };
        for wrong in ["hooks.example/s3cret", "ftp://hooks.example/s3cret", "http://[s3cret"] {
            let why = config(wrong).webhook().unwrap_err();
            assert!(!why.contains("s3cret"), "{why}");
        }
        let right = config("https://hooks.example/s3cret");
        assert!(right.webhook().unwrap().is_some() && !format!("{right:?}").contains("s3cret"));
        let group =
            AlertsConfig { alertmanager_urls: vec!["http://a:9093/".into()], ..AlertsConfig::default() };
        assert_eq!(group.alertmanagers().unwrap()[0].as_str(), "http://a:9093/api/v2/alerts");
    }

    #[test]
    fn the_name_of_a_webhook_holds_no_secret() {
        for (url, place) in [
            ("https://ann:s3cret@hooks.slack.com/s3cret?s3cret#s3cret", "slack.com"),
            ("https://s3cret.m.pipedream.net./", "pipedream.net"),
            ("https://s3cret.pager.co.uk/", "pager.co.uk"),
            ("http://chat:8065/s3cret", "chat"),
            ("http://192.0.2.1:9095/s3cret", "192.0.2.1"),
        ] {
            assert_eq!(
                AlertsConfig::default().name_of_webhook(&url.parse().unwrap()),
                format!("webhook at {place}")
            );
        }

        for (name, error_count) in [("#ops", 0), (" ", 1), ("a\nb", 1), ("https://hooks.example/s3cret", 1)] {
            let mut errors = Vec::new();
            AlertsConfig { webhook_name: Some(name.into()), ..AlertsConfig::default() }.check(&mut errors);
            assert_eq!(errors.len(), error_count, "{name}");
        }
    }

    #[test]
    fn label_names_that_alertmanager_refuses_are_found() {
        let labels =
            ["data-center", "1st", "", "zone_1"].map(|name| (name.to_owned(), "a".to_owned())).into();
        let config =
            AlertsConfig { labels, alertmanager_urls: vec!["http://a".into()], ..AlertsConfig::default() };
        assert_eq!(config.doubtful_labels().count(), 3);
    }
}
