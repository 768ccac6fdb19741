//! What is tried before a site starts, and how its names are corrected.

use super::*;
use crate::network::{self, Target};

/// A site whose nodes have started, and have never found each other.
fn unformed(name: &str) -> (Site, Host) {
    let mut site = site();
    site.state.cluster_id = None;
    let host = installed(&site, name);
    (site, host)
}

#[test]
fn a_host_is_renamed_only_before_the_cluster_has_formed() {
    let rename =
        |site: &Site| edited(site, |it| it.nodes[0] = "a.example".into()).bundle("a.example").unwrap();

    let (wrong, mut host) = unformed("a");
    let corrected = rename(&wrong);
    let findings = host.compare(&corrected, false).unwrap();
    assert_eq!(findings.earlier_name.as_deref(), Some("a"));
    assert_eq!(findings.changes[&Service::Node].action, Action::Start);

    // An interruption has left the new name in the record, and the old one in the node's folder.
    let mut halfway = installed(&wrong, "a");
    halfway.record.as_mut().unwrap().host = "a.example".into();
    assert_eq!(halfway.compare(&corrected, false).unwrap().changes[&Service::Node].action, Action::Start);

    host.identity.as_mut().unwrap().cluster_id = Some("ours".into());
    assert_eq!(host.compare(&corrected, false), Err(Refusal::OtherName("a".into())));
    let formed = site();
    assert_eq!(installed(&formed, "a").compare(&rename(&formed), false), Err(Refusal::OtherName("a".into())));
}

#[test]
fn two_names_for_one_machine_are_no_correction() {
    let (site, host) = unformed("a");
    assert_eq!(host.compare(&site.bundle("b").unwrap(), false), Err(Refusal::OtherName("a".into())));
}

fn findings(old: &Site, new: &Site) -> BTreeMap<String, Findings> {
    let ask = |host: &String| {
        let mut machine = installed(old, host);
        machine.units.entry(Service::Worker).or_default();
        (host.clone(), machine.compare(&new.bundle(host).unwrap(), false).unwrap())
    };
    new.description.hosts().into_iter().map(ask).collect()
}

fn connections(site: &Site, hosts: &BTreeMap<String, Findings>) -> Vec<String> {
    let line = |(from, targets): (String, BTreeSet<Target>)| {
        format!("{from} > {}", Vec::from_iter(targets.iter().map(Target::address)).join(" "))
    };
    network::between_hosts(&site.description, hosts).into_iter().map(line).collect()
}

#[test]
fn a_new_site_tries_every_connection() {
    let (site, _) = unformed("a");
    let hosts = findings(&site, &site);

    let tried = connections(&site, &hosts);
    assert_eq!(tried[0], "a > a:8070 a:8080 b:8070 b:8080 c:8070 c:8080 ops:8090 ops:9093");
    assert_eq!(tried[3], "ops > a:8070 a:8080 a:8180 b:8070 b:8080 b:8180 c:8070 c:8080 c:8180 ops:8090");
    assert_eq!(tried[4], "w > a:8080 b:8080 c:8080");
    assert_eq!(network::from_operator(&site.description, &hosts, false).len(), 4);
}

#[test]
fn a_running_site_tries_only_what_is_new_and_no_host_that_is_skipped() {
    let old = site();
    let new = edited(&old, |it| it.workers.push("w2".into()));
    let mut hosts = findings(&old, &new);
    hosts.remove("c");

    assert_eq!(connections(&new, &hosts), ["w2 > a:8080 b:8080"]);
    assert_eq!(network::from_operator(&new.description, &hosts, true), []);
    assert_eq!(network::from_operator(&new.description, &hosts, false).len(), 2);
}

#[test]
fn two_names_of_one_machine_are_found_but_hosts_that_do_not_say_are_not_compared() {
    let machines = [("a", Some("1")), ("b", Some("2")), ("c", None), ("ops", Some("1")), ("w", None)];
    let hosts = BTreeMap::from(machines.map(|(host, machine)| {
        (host.to_owned(), Findings { machine: machine.map(str::to_owned), ..Findings::default() })
    }));

    assert_eq!(crate::compare::names_of_one_machine(&hosts), [["a", "ops"]]);
}

#[test]
fn alerts_are_unheard_unless_a_receiver_leads_somewhere() {
    use crate::description::Unheard::{AllWithoutOwnPrometheus, Critical, Warnings};

    let url = "https://pager.example/";
    let with_prometheus = json!({"prometheus": true});
    let with_own_alertmanager = json!({"recovery_config": {"alerts": {"alertmanager_urls": [url]}}});
    for (description, receivers, expected) in [
        (&with_prometheus, json!({"people": url, "people-urgent": url}), vec![]),
        (
            &with_prometheus,
            json!({"people": {}, "people-urgent": {"slack_configs": []}}),
            vec![Critical, Warnings],
        ),
        (&json!({}), json!({"people": url, "people-urgent": url}), vec![AllWithoutOwnPrometheus]),
        (&json!({}), json!({"webhook": url}), vec![]),
        (&with_own_alertmanager, json!({}), vec![]),
    ] {
        let parsed: Receivers = serde_json::from_value(receivers.clone()).unwrap();
        let site = serde_json::from_value(description.clone()).unwrap();
        assert_eq!(parsed.unheard_alerts(&site), expected, "{description} {receivers}");
    }
}
