//! The drill of Alertmanager on a site, with systemd, logins, TLS and a daemon on each host.

use crate::lab::{Lab, manual};

fn drill(host: &str) -> String {
    format!("ssh {host} sudo holdfast drill alertmanager {host} --yes")
}

#[tokio::test]
async fn a_site_recovers_through_alertmanager_and_a_broken_link_is_named() {
    let Some(lab) = Lab::start().await else { return };
    lab.ok(manual("Create the site"));

    assert!(lab.ok(&drill("b.example")).contains("was repaired through Alertmanager"));
    lab.is_protected().await;
    assert_eq!(lab.pages(), "");

    lab.root("ops", "systemctl stop prometheus-alertmanager");
    lab.refused(&drill("c.example"), &["FAILED   alertmanager", "does not answer", "passed   repair"]);
}
