//! Renderer, comparison and planner together, on hosts in memory.

mod access;
mod first_apply;

use crate::bundle::{Action, Bundle, Service};
use crate::certificates::DAY_S;
use crate::compare::{Findings, Host, Identity, Present, Record, Refusal, SignOfUse, Unit};
use crate::description::{Description, Receivers, check_host};
use crate::folder::Site;
use crate::keys::Kind;
use crate::plan::{self, Step};
use crate::render::variable;
use api::cluster::Member;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const NOW_S: u64 = 1_800_000_000;

fn site() -> Site {
    let description = json!({"name": "prod", "nodes": ["a", "b", "c"], "monitor": "ops", "workers": ["w"], "prometheus": true});
    let mut site =
        Site::new(serde_json::from_value(description).unwrap(), Receivers::default(), NOW_S).unwrap();
    site.state.cluster_id = Some("ours".into());
    site.state.hosts = site.description.hosts().into_iter().cloned().collect();
    site
}

fn edited(site: &Site, edit: impl FnOnce(&mut Description)) -> Site {
    let mut site = site.clone();
    edit(&mut site.description);
    site.refresh(&BTreeSet::new(), NOW_S).unwrap();
    site
}

/// A host that runs its bundle of `site`.
fn installed(site: &Site, name: &str) -> Host {
    let Bundle { site_id, host, mut revisions, cluster_id, services, .. } = site.bundle(name).unwrap();
    let mut record = Record {
        site_id,
        host,
        revision: revisions.pop().unwrap(),
        cluster_id: cluster_id.clone(),
        ..Record::default()
    };
    let units = [Service::Node, Service::Recovery].map(|service| (service, Unit::default())).into();
    let identity =
        services.contains_key(&Service::Node).then(|| Identity { node_id: Some(name.into()), cluster_id });
    let mut host = Host { units, identity, now_s: NOW_S + 400 * DAY_S, ..Host::default() };
    for (service, files) in services {
        record.begin(service, Action::Start, &files);
        record.finish(service, &files);
        host.units.insert(service, Unit { is_active: true, is_enabled: true, ..Unit::default() });
        let present =
            |content: String| Present { content: content.into(), is_pristine: false, has_access: true };
        host.files.extend(files.into_iter().map(|file| (file.path, present(file.content))));
    }
    Host { record: Some(record), ..host }
}

/// The steps from one site to another, in a cluster that `a` leads.
fn steps(old: &Site, new: &Site, remove: &[&str]) -> Result<String, plan::Refusal> {
    steps_with(old, new, remove, "", false)
}

/// The same while the node `dead` is unreachable. If that is `a`, no leader answers.
fn steps_with(
    old: &Site,
    new: &Site,
    remove: &[&str],
    dead: &str,
    is_new: bool,
) -> Result<String, plan::Refusal> {
    let all = old.description.hosts().into_iter().chain(new.description.hosts());
    let ask = |host: &String| {
        (host.clone(), installed(old, host).compare(&new.bundle(host).unwrap(), false).unwrap())
    };
    let hosts: BTreeMap<String, Findings> = all.map(ask).collect();
    let member = |id| json!({"node_id": id, "voter": true, "leader": id == "a", "reachable": id != dead});
    let members: Vec<Member> =
        serde_json::from_value(old.description.nodes.iter().filter(|_| dead != "a").map(member).collect())
            .unwrap();
    let steps =
        plan::plan(new, &hosts, &members, &Vec::from_iter(remove.iter().map(ToString::to_string)), is_new)?;
    let words = steps.iter().map(|(host, step)| match step {
        Step::Install(service, action) => format!("{host} {action:?} {service}"),
        other => format!("{host} {other:?}"),
    });
    Ok(Vec::from_iter(words).join(", "))
}

#[test]
fn a_host_gets_only_the_secrets_of_its_roles() {
    let site = site();
    let keys = &site.state.keys;
    let holders = |secret: &str| {
        let has = |host: &&str| {
            site.bundle(host).unwrap().services.values().flatten().any(|file| file.content.contains(secret))
        };
        Vec::from_iter(["a", "b", "ops", "w"].into_iter().filter(has)).join(" ")
    };
    for (secret, expected) in [
        (keys.nodes_ca.used.key.as_str(), ""),
        (&keys.monitor_ca.used.key, ""),
        (&keys.passwords.admin, ""),
        (keys.credential("admin", "prod"), ""),
        (&keys.tokens.used, "a b"),
        (&keys.cluster.used, "a b"),
        (keys.credential("node.pem", "a"), "a"),
        (&keys.passwords.daemons, "a b ops"),
        (keys.credential("worker", "w"), "w"),
    ] {
        assert_eq!(holders(secret), expected);
    }
}

#[test]
fn a_node_restarts_only_if_it_must_and_the_leader_last() {
    let old = site();
    let with = |key: &str| edited(&old, |it| drop(it.node_config.insert(key.into(), json!(900))));
    assert_eq!(steps(&old, &edited(&old, |_| ()), &[]).unwrap(), "");
    assert_eq!(
        steps(&old, &with("db_retention_rows"), &[]).unwrap(),
        "b Reload node, c Reload node, a Reload node"
    );
    assert_eq!(
        steps(&old, &with("db_memory_limit"), &[]).unwrap(),
        "b Restart node, c Restart node, a Restart node"
    );
    assert!(with("enable_auth").bundle("a").err().unwrap().to_string().contains("`node_config.enable_auth`"));
}

#[test]
fn a_new_node_votes_before_an_old_one_goes() {
    let old = site();
    let new = edited(&old, |it| it.nodes[2] = "d".into());
    assert_eq!(steps(&old, &new, &[]), Err(plan::Refusal::Unlisted("c".into(), "")));
    assert_eq!(steps(&old, &new, &["b", "c"]), Err(plan::Refusal::StillListed("b".into())));
    let steps = steps(&old, &new, &["c"]).unwrap();
    assert!(steps.starts_with("d Start node, d AwaitVote"), "{steps}");
    assert!(steps.ends_with("c Stop recovery, c RemoveMember, c Stop node"), "{steps}");
}

#[test]
fn new_nodes_alone_found_no_second_cluster() {
    let old = site();
    let mut new = edited(&old, |it| it.nodes = ["d", "e", "f"].map(String::from).into());
    assert_eq!(steps(&old, &new, &["a", "b", "c"]), Err(plan::Refusal::NoData("ours".into())));
    new.state.cluster_id = None;
    let from_early_copy = |is_new| steps_with(&old, &new, &["a", "b", "c"], "a", is_new);
    assert_eq!(from_early_copy(false), Err(plan::Refusal::NoData("ours".into())));
    assert!(
        from_early_copy(true).unwrap().starts_with("d Start node, e Start node, f Start node, d AwaitVote")
    );
}

#[test]
fn no_restart_waits_for_what_only_a_later_step_brings() {
    let old = site();
    let new = edited(&old, |it| drop(it.node_config.insert("db_memory_limit".into(), json!(900))));
    assert!(steps_with(&old, &new, &[], "a", false).unwrap().contains("c WriteCredentials, a Restart node"));
    let new = edited(&new, |it| it.nodes[2] = "d".into());
    assert!(
        steps_with(&old, &new, &["c"], "c", false)
            .unwrap()
            .contains("d AwaitVote, c RemoveMember, b Restart node")
    );
    assert_eq!(new.state.retired.len(), 1);
}

#[test]
fn hosts_one_step_apart_accept_each_other_and_no_node_restarts() {
    let ring = |site: &Site, kind| -> Vec<String> {
        let keys = &site.state.keys;
        match kind {
            Kind::TokenSecret => keys.tokens.all().cloned().collect(),
            Kind::ClusterSecret => keys.cluster.all().cloned().collect(),
            _ => keys.nodes_ca.all().map(|it| it.certificate.clone()).collect(),
        }
    };
    for kind in [Kind::TokenSecret, Kind::ClusterSecret, Kind::Ca] {
        let mut new = site();
        let first = ring(&new, kind).remove(0);
        for _ in 0..3 {
            let old = new.clone();
            new.rotate(kind, NOW_S).unwrap();
            let (before, after) = (ring(&old, kind), ring(&new, kind));
            assert!(before.contains(&after[0]) && after.contains(&before[0]));
            assert!(
                steps(&old, &new, &[]).unwrap().starts_with("b Update node, c Update node, a Update node")
            );
        }
        assert!(!ring(&new, kind).contains(&first));
    }
}

#[test]
fn credentials_are_renewed_when_due_or_revoked() {
    let old = site();
    let after = |days: u64, revoked: &[String]| {
        let mut new = old.clone();
        new.refresh(&revoked.iter().cloned().collect(), NOW_S + days * DAY_S).unwrap();
        steps(&old, &new, &[]).unwrap()
    };
    assert_eq!(after(244, &[]), "");
    assert!(after(246, &[]).contains("a Update node") && after(400, &[]).contains("w Restart worker"));
    let id = json!(old.state.keys)["issued"]["worker@w"]["id"].as_str().unwrap().to_owned();
    assert_eq!(after(0, &[id]), "w Restart worker");
}

#[test]
fn a_host_refuses_what_would_undo_somebody_elses_work() {
    let old = site();
    let in_zone = |zone: &str| edited(&old, |it| drop(it.zones.insert("a".into(), zone.into())));
    let (ours, theirs) = (in_zone("one"), in_zone("two"));
    let mut host = installed(&ours, "a");
    let refusal = |host: &Host, site: &Site, name| host.compare(&site.bundle(name).unwrap(), true).err();
    assert_eq!(refusal(&host, &old, "a"), Some(Refusal::Stale));
    assert_eq!(refusal(&host, &theirs, "a"), Some(Refusal::Stale));
    assert_eq!(refusal(&host, &site(), "a"), Some(Refusal::OtherSite));
    assert_eq!(refusal(&host, &ours, "b"), Some(Refusal::OtherName("a".into())));
    let config = Service::Node.config();
    host.files.get_mut(config).unwrap().content.push(b' ');
    assert_eq!(host.compare(&ours.bundle("a").unwrap(), false), Err(Refusal::Edited(vec![config.into()])));
    assert_eq!(refusal(&host, &ours, "a"), None);
    host.identity.as_mut().unwrap().cluster_id = Some("theirs".into());
    assert_eq!(refusal(&host, &ours, "a"), Some(Refusal::OtherData("another cluster, theirs".into())));
    host.now_s = NOW_S - 2 * DAY_S;
    assert_eq!(refusal(&host, &ours, "a"), Some(Refusal::Clock(48)));
}

fn written_by_hand(content: &str) -> Present {
    Present { content: content.into(), is_pristine: false, has_access: true }
}

#[test]
fn no_option_takes_over_a_prometheus_or_alertmanager_that_others_use() {
    let without = edited(&site(), |it| it.prometheus = false);
    let with = edited(&without, |it| it.prometheus = true);
    let packaged = || {
        let mut host = installed(&without, "ops");
        host.units
            .extend([Service::Prometheus, Service::Alertmanager].map(|service| (service, Unit::default())));
        host
    };
    assert!(packaged().compare(&with.bundle("ops").unwrap(), false).is_ok());

    for service in [Service::Prometheus, Service::Alertmanager] {
        for sign in [
            SignOfUse::Config(service.displaced_config().unwrap()),
            SignOfUse::Config(service.flags_file().unwrap()),
            SignOfUse::Unit,
            SignOfUse::Port(service.ports()[0]),
            SignOfUse::Data("/data".into()),
        ] {
            let mut host = packaged();
            let unit = host.units.get_mut(&service).unwrap();
            match &sign {
                SignOfUse::Config(path) => drop(host.files.insert((*path).into(), written_by_hand("theirs"))),
                SignOfUse::Unit => unit.is_customized = true,
                SignOfUse::Port(port) => unit.taken_port = Some(*port),
                SignOfUse::Data(path) => drop(host.stored_data.insert(service, path.clone())),
            }

            let refusal = host.compare(&with.bundle("ops").unwrap(), true).unwrap_err();
            let said = refusal.to_string();
            assert_eq!(refusal, Refusal::OtherMonitoring { service, sign });
            assert!(said.contains("without --prometheus") && !said.contains("--overwrite"), "{said}");

            // The way that the refusal names leaves the other program alone.
            assert_eq!(host.compare(&without.bundle("ops").unwrap(), false).unwrap().changes, [].into());
        }
    }
}

#[test]
fn an_older_host_is_not_trusted_to_replace_the_flags_of_prometheus() {
    let site = site();
    let mut host = installed(&site, "ops");
    let of_older_host = |host: &Host| {
        let findings = host.compare(&site.bundle("ops").unwrap(), true).unwrap();
        assert!(!findings.risks_other_monitoring());

        let mut answer = serde_json::to_value(findings).unwrap();
        answer.as_object_mut().unwrap().remove("is_current");
        serde_json::from_value::<crate::compare::Findings>(answer).unwrap()
    };
    assert!(!of_older_host(&host).risks_other_monitoring());

    host.files.remove(Service::Prometheus.flags_file().unwrap());
    assert!(of_older_host(&host).risks_other_monitoring());
}

#[test]
fn a_site_keeps_its_own_prometheus_but_never_shortens_a_retention_that_someone_raised() {
    let site = site();
    let bundle = site.bundle("ops").unwrap();
    let flags_file = Service::Prometheus.flags_file().unwrap();
    let mut host = installed(&site, "ops");
    host.stored_data.insert(Service::Prometheus, "/data".into());
    host.files.insert(Service::Prometheus.displaced_config().unwrap().into(), written_by_hand("unused"));
    assert_eq!(host.compare(&bundle, false).unwrap().changes, [].into());

    let flags = String::from_utf8(host.files[flags_file].content.clone()).unwrap();
    host.files.insert(flags_file.into(), written_by_hand(&format!("# a note\n{flags}")));
    assert!(host.compare(&bundle, true).is_ok());
    host.files.insert(flags_file.into(), written_by_hand(&flags.replace("32d", "2y")));
    assert_eq!(host.compare(&bundle, true), Err(Refusal::OtherStorage(flags_file)));

    // The site gave Prometheus up, and finds its own data when it wants it back.
    host.record.as_mut().unwrap().finish(Service::Prometheus, &[]);
    host.files
        .retain(|path, _| path != flags_file && Some(&**path) != Service::Prometheus.displaced_config());
    assert!(host.compare(&bundle, false).is_ok());
}

#[test]
fn a_restart_that_was_interrupted_after_the_write_is_made_up_for() {
    let site = site();
    let (mut host, bundle) = (installed(&site, "w"), site.bundle("w").unwrap());
    host.record.as_mut().unwrap().begin(Service::Worker, Action::Restart, &[]);
    assert_eq!(host.compare(&bundle, false).unwrap().changes[&Service::Worker].action, Action::Restart);
}

#[test]
fn any_text_stays_text_or_is_refused() {
    let (mut random, mut site, mut accepted) = (StdRng::seed_from_u64(1), site(), 0);
    let signs = Vec::from_iter("aaaabbb0011..--_A'\" \\$;/@:ü\n".chars());
    for _ in 0..3000 {
        let text: String =
            (0..random.random_range(0..7)).map(|_| signs[random.random_range(0..signs.len())]).collect();
        if check_host(&text).is_ok() {
            accepted += 1;
            assert!(program::shell_word(&text) == text && !text.starts_with('-'), "{text:?}");
            assert!(rustls::pki_types::ServerName::try_from(text.as_str()).is_ok(), "{text:?}");
        }
        site.description.worker_arguments.insert("w".into(), text.clone());
        let file = &site.bundle("w").unwrap().services[&Service::Worker][1].content;
        assert_eq!((file.lines().count(), variable(file, "WORKER_ARGUMENTS")), (4, Some(text)));
    }
    assert!(accepted > 100, "{accepted}");
}
