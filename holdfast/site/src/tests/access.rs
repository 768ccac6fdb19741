//! Users, the accounts of the services, and the authority that browsers trust.

use super::*;
use crate::accounts;
use crate::bundle::Readers;
use crate::certificates::Authority;
use crate::description::CertificateFiles;
use crate::team_certificate::{TeamCertificate, Validity, verify};
use crate::users::User;
use api::access::Role;

fn vouches(authority: &Authority, host: &str) -> bool {
    let issued = authority.issue(&[host.to_owned()], NOW_S, DAY_S).unwrap();
    verify(&issued, &issued, &authority.certificate, host, NOW_S).is_ok()
}

fn content(site: &Site, host: &str, name: &str) -> String {
    let files = site.bundle(host).unwrap().services.into_values().flatten();
    files.filter(|file| file.path.ends_with(name)).map(|file| file.content).next().unwrap()
}

#[test]
fn the_authority_for_browsers_vouches_only_for_the_monitors_host() {
    for own in ["ops.example", "10.0.0.1"] {
        let authority = Authority::for_monitor(own, NOW_S).unwrap();
        assert_eq!(authority.only_host().as_deref(), Some(own));
        assert!(vouches(&authority, own), "{own}");

        for other in ["bank.example", "below.ops.example", "devops.example", "10.0.0.2", "::1"] {
            assert!(!vouches(&authority, other), "{own}: {other}");
        }
    }
}

#[test]
fn a_monitor_that_moves_gets_a_new_authority_also_during_a_rotation() {
    let mut old = site();
    old.rotate(Kind::Ca, NOW_S).unwrap();
    let moved = edited(&old, |it| it.monitor = "ops2".into());

    assert!(moved.state.keys.monitor_ca.all().all(|authority| vouches(authority, "ops2")));
    let issued = moved.monitor_certificate();
    assert_eq!(verify(issued, issued, &moved.monitor_authorities(), "ops2", NOW_S), Ok(Validity::Current));
}

#[test]
fn an_unlimited_authority_stays_until_it_is_rotated_and_the_nodes_keep_theirs() {
    let mut site = site();
    site.state.keys.monitor_ca.used = Authority::new("monitor", None, NOW_S).unwrap();
    let nodes = site.state.keys.nodes_ca.text();

    for _ in 0..3 {
        assert!(edited(&site, |_| ()).has_unlimited_monitor_authority());
        site.rotate(Kind::MonitorCa, NOW_S).unwrap();
    }
    assert!(!site.has_unlimited_monitor_authority());
    assert_eq!(site.state.keys.nodes_ca.text(), nodes);
}

#[test]
fn a_teams_certificate_is_checked_and_then_served_and_trusted() {
    let folder = tempfile::tempdir().unwrap();
    let team = Authority::new("team", None, NOW_S).unwrap();
    let issued = team.issue(&["tests.corp.example".to_owned()], NOW_S, 90 * DAY_S).unwrap();
    let stranger = Authority::new("other", None, NOW_S).unwrap();
    for (name, text) in [
        ("ours.pem", &issued),
        ("ca.pem", &team.certificate),
        ("other-ca.pem", &stranger.certificate),
        ("other.key", &stranger.key),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let files = |key: &str, authority: &str| CertificateFiles {
        cert_path: "ours.pem".into(),
        key_path: key.into(),
        ca_path: authority.into(),
        name: Some("tests.corp.example".into()),
    };
    let good = files("ours.pem", "ca.pem");

    for (files, name, cause) in [
        (&good, "ops", "not valid for ops"),
        (&files("other.key", "ca.pem"), "tests.corp.example", "does not go with"),
        (&files("ours.pem", "other-ca.pem"), "tests.corp.example", "has not signed it"),
        (&files("ours.pem", "ours.pem"), "tests.corp.example", "also holds a private key"),
    ] {
        let refusal = TeamCertificate::read(folder.path(), files, name, NOW_S).err().unwrap();
        assert!(refusal.to_string().contains(cause), "{refusal}");
    }

    let later = TeamCertificate::read(folder.path(), &good, "tests.corp.example", NOW_S + 91 * DAY_S);
    assert!(later.unwrap().has_expired);

    let mut site = site();
    site.team_certificate = TeamCertificate::read(folder.path(), &good, "tests.corp.example", NOW_S).ok();
    let site = edited(&site, |it| it.monitor_certificate = Some(good));
    assert!(content(&site, "ops", "site/monitor.pem").starts_with(issued.trim()));
    assert!(content(&site, "ops", "server.pem").starts_with(issued.trim()));
    assert_eq!(content(&site, "a", "monitor-ca.pem"), team.certificate);
    for (host, config) in [("a", "recovery_config.json"), ("ops", "prometheus.yml")] {
        let config = content(&site, host, config);
        assert!(config.contains("tests.corp.example:9093") && !config.contains("ops:"), "{config}");
    }
}

#[test]
fn the_monitor_links_to_the_sites_tools_unless_the_operator_names_others() {
    let link = |site: &Site, name: &str| variable(&content(site, "ops", "monitor.env"), name);
    let site = site();
    assert_eq!(link(&site, "HOLDFAST_ALERTMANAGER").unwrap(), "https://ops:9093");
    assert_eq!(link(&site, "HOLDFAST_CLUSTER_NAME").unwrap(), site.description.name);

    let own = edited(&site, |it| {
        it.monitor_config.insert("alertmanager".into(), "https://alerts.test".into());
    });
    assert_eq!(link(&own, "HOLDFAST_ALERTMANAGER"), None);
    assert_eq!(link(&own, "HOLDFAST_PROMETHEUS_UI").unwrap(), "https://ops:9090");
}

#[test]
fn a_user_reaches_nodes_and_monitor_and_makes_a_new_revision() {
    let old = site();
    let mut new = old.clone();
    new.state.users.insert("ann".into(), User { role: Role::Operator, password_hash: "her hash".into() });
    new.refresh(&BTreeSet::new(), NOW_S).unwrap();

    assert!(content(&new, "a", "node.json").contains("her hash"));
    assert!(content(&new, "ops", "monitor.json").contains("her hash"));
    // A copy of the folder that lacks her would remove her.
    assert_eq!(installed(&new, "a").compare(&old.bundle("a").unwrap(), false), Err(Refusal::Stale));
}

#[test]
fn on_one_host_no_two_services_read_each_others_files() {
    let mut bundle = edited(&site(), |it| it.monitor = "a".into()).bundle("a").unwrap();
    accounts::separate(&mut bundle);

    let group_readers = |service| {
        let all = bundle.services[&service].iter().map(|file| file.readers);
        let mut readers = Vec::from_iter(all.filter(|it| !matches!(it, Readers::Root | Readers::Everybody)));
        readers.dedup();
        readers
    };
    assert_eq!(group_readers(Service::Node), [Readers::Holdfast]);
    assert_eq!(group_readers(Service::Monitor), [Readers::Monitor]);
    assert_eq!(group_readers(Service::Backup), [Readers::Backup]);

    let created = include_str!("../../../../deploy/debian/sysusers.conf");
    assert!(accounts::groups().iter().all(|group| created.contains(&format!(" {group} "))));
}
