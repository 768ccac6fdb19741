//! Tests of what the Secrets hold, with a namespace in memory.

use super::record::Record;
use super::restarts::{is_at_rest, is_outdated, is_overdue, note_versions};
use super::rotation::{DELIVERY_S, Progress};
use super::secrets::{AUTHORITY, Files, Found, Holder, Secret, USERS};
use super::{Error, Options, Problems, render, write_command_files};
use api::access::Role;
use clap::ValueEnum;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::{Value, json};
use site::keys::{Kind, Phase};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokens::{Credential, Tokens};

const START_S: u64 = 1_800_000_000;
const DAY_S: u64 = 86_400;

/// The namespace `prod`.
#[derive(Clone)]
struct Namespace {
    found: Found,
    revoked: BTreeSet<String>,
    now_s: u64,
}

impl Namespace {
    fn empty() -> Namespace {
        Namespace { found: Found::default(), revoked: BTreeSet::new(), now_s: START_S }
    }

    fn installed() -> Namespace {
        let mut namespace = Namespace::empty();
        namespace.keep().unwrap();
        namespace
    }

    /// Does to the Secrets what a pass of the controller does.
    fn keep(&mut self) -> Result<(), Error> {
        let options = Options {
            cluster_domain: "cluster.local".into(),
            extra_names: vec!["tests.example.com".into()],
            ..Options::default()
        };
        let mut problems = Problems::default();
        let mut record = Record::open(&self.found, "prod", self.now_s)?;
        let supplied_before = record.supplied.clone();
        let rendering = render::render(
            &mut record,
            &self.found,
            &options,
            "prod",
            &self.revoked,
            self.now_s,
            &mut problems,
        );
        rendering.check_sources(&supplied_before, &self.found, "prod")?;

        for (holder, files) in rendering.secrets {
            let secret =
                Secret { files, annotations: record.annotations(), is_managed: true, ..Secret::default() };
            self.found.secrets.insert(holder.secret(), secret);
        }
        note_versions(&mut record, &self.found, self.now_s);
        self.save(&record);
        problems.into_result()
    }

    fn record(&self) -> Record {
        Record::parse(self.found.get(AUTHORITY).unwrap()).unwrap()
    }

    fn save(&mut self, record: &Record) {
        let secret = Secret { files: record.files(), is_managed: true, ..Secret::default() };
        self.found.secrets.insert(AUTHORITY, secret);
    }

    fn supply(&mut self, name: &'static str, entries: &[(&str, &str)]) {
        let files = Files::from_iter(entries.iter().map(|(key, text)| (key.to_string(), text.to_string())));
        self.found.secrets.insert(name, Secret { files, ..Secret::default() });
    }

    fn file(&self, holder: Holder, key: &str) -> &str {
        self.found.value(holder.secret(), key).unwrap()
    }

    fn programs_files(&self) -> Vec<Files> {
        self.found.managed().map(|(_, secret)| secret.files.clone()).collect()
    }

    /// Takes the ordered rotation to its end, and returns the namespace as it was before and after each step.
    fn finish_rotation(&mut self) -> Vec<Namespace> {
        let mut states = vec![self.clone()];
        while self.record().rotation.is_some() {
            self.keep().unwrap();
            states.push(self.clone());

            let mut record = self.record();
            let phase = record.rotation.as_ref().unwrap().phase;
            record.continue_rotation(true, Some("a pod".into()), self.now_s).unwrap();
            assert_eq!(record.rotation.as_ref().unwrap().phase, phase);

            self.now_s += DELIVERY_S;
            record.continue_rotation(true, None, self.now_s).unwrap();
            self.save(&record);
        }
        states
    }

    /// What the nodes read in `token`, if they accept it.
    fn credential(&self, token: &str) -> Option<Credential> {
        let mut secrets = self.file(Holder::Coordinator, "token.keyring").lines();
        secrets.find_map(|secret| Tokens::new(secret.as_bytes()).signed_credential(token).ok())
    }

    /// Whether `client` accepts `certificate` for the host `name`.
    fn trusts(&self, client: Holder, certificate: &str, name: &str) -> bool {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(self.file(client, "ca.crt").as_bytes()).flatten(),
        );
        let provider = program::tls::provider();
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();

        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
        let name = ServerName::try_from(name).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now_s));
        verifier.verify_server_cert(&certificate, &[], &name, &[], now).is_ok()
    }

    /// Whether every program with these Secrets gets through to the servers that have the Secrets of `servers`.
    fn reaches(&self, servers: &Namespace) -> bool {
        use Holder::*;
        let trusts = |client, server| self.trusts(client, servers.file(server, "tls.crt"), "localhost");
        let is_listed = |client, key, server, list| {
            let sent = self.file(client, key).lines().next();
            servers.file(server, list).lines().any(|line| Some(line) == sent)
        };
        let reaches_nodes =
            |client| trusts(client, Coordinator) && servers.credential(self.file(client, "token")).is_some();

        [Monitor, Recovery, Worker, Prometheus, Admin, Ci].into_iter().all(reaches_nodes)
            && trusts(Coordinator, Coordinator)
            && trusts(Recovery, Monitor)
            && trusts(Monitor, Recovery)
            && trusts(Alertmanager, Recovery)
            && is_listed(Coordinator, "cluster.keyring", Coordinator, "cluster.keyring")
            && is_listed(Prometheus, "monitor.token", Monitor, "access.token")
            && is_listed(Alertmanager, "webhook.token", Recovery, "webhook.token")
    }

    fn users(&self) -> Vec<Value> {
        serde_json::from_str(self.file(Holder::Coordinator, "users.json")).unwrap()
    }
}

#[test]
fn each_holder_gets_its_own_credentials_with_the_least_role() {
    let namespace = Namespace::installed();
    assert!(namespace.reaches(&namespace));

    let roles = [
        (Holder::Monitor, Role::Viewer),
        (Holder::Recovery, Role::Operator),
        (Holder::Worker, Role::Worker),
        (Holder::Prometheus, Role::Viewer),
        (Holder::Admin, Role::Admin),
        (Holder::Ci, Role::Operator),
    ];
    for (holder, role) in roles {
        assert_eq!(namespace.credential(namespace.file(holder, "token")).unwrap().caller.role, role);
    }
    for holder in Holder::ALL.into_iter().filter(|holder| *holder != Holder::Admin) {
        let files = &namespace.found.get(holder.secret()).unwrap().files;
        let keys = BTreeSet::from_iter(files.keys().map(String::as_str));
        assert_eq!(keys, BTreeSet::from_iter(holder.required_keys().iter().copied()), "{holder:?}");
        assert!(files.iter().all(|(key, text)| text.contains("PRIVATE KEY") == (key == "tls.key")));
    }

    // Whoever has a certificate that the nodes trust counts as a node.
    for server in [Holder::Monitor, Holder::Recovery] {
        assert!(!namespace.trusts(Holder::Coordinator, namespace.file(server, "tls.crt"), "localhost"));
    }
}

#[test]
fn certificates_have_the_names_of_services_and_pods() {
    let namespace = Namespace::installed();
    let names = [
        (Holder::Coordinator, "holdfast holdfast.prod holdfast.prod.svc.cluster.local tests.example.com"),
        (Holder::Coordinator, "coordinator-0 coordinator-6.coordinator coordinator-9.coordinator.prod.svc"),
        (Holder::Monitor, "monitor monitor.prod.svc monitor-0.monitor.prod 127.0.0.1 tests.example.com"),
        (Holder::Recovery, "recovery recovery.prod.svc.cluster.local recovery-0.recovery ::1"),
    ];
    for (server, names) in names {
        for name in names.split(' ') {
            assert!(namespace.trusts(Holder::Admin, namespace.file(server, "tls.crt"), name), "{name}");
        }
    }
    assert!(!namespace.trusts(Holder::Admin, namespace.file(Holder::Monitor, "tls.crt"), "holdfast"));
}

#[test]
fn credentials_stay_until_they_expire_soon_or_are_revoked() {
    let first = Namespace::installed();
    let worker_since_s = |it: &Namespace| it.record().versions[Holder::Worker.secret()].since_s;

    let mut later = first.clone();
    later.now_s += 200 * DAY_S;
    later.found.secrets.remove(Holder::Worker.secret());
    later.found.secrets.remove(Holder::Coordinator.secret());
    later.keep().unwrap();
    assert!(later.programs_files() == first.programs_files());
    assert_eq!(worker_since_s(&later), worker_since_s(&first));

    later.revoked.insert(first.credential(first.file(Holder::Ci, "token")).unwrap().id);
    later.keep().unwrap();
    assert_ne!(later.file(Holder::Ci, "token"), first.file(Holder::Ci, "token"));
    assert_eq!(later.file(Holder::Worker, "token"), first.file(Holder::Worker, "token"));

    later.now_s += 50 * DAY_S;
    later.keep().unwrap();
    assert_ne!(later.file(Holder::Coordinator, "tls.crt"), first.file(Holder::Coordinator, "tls.crt"));
    assert!(worker_since_s(&later) >= later.now_s);
    assert!(later.reaches(&first));
}

/// Checks that pods which are one step apart accept each other, and that the old credentials end up refused.
fn check_steps(states: &[Namespace], kind: Kind) {
    assert_eq!(states.len(), 4, "{kind:?}");
    for (before, after) in states.iter().zip(&states[1..]) {
        assert!(before.reaches(after) && after.reaches(before), "{kind:?}");
    }
    assert!(!states[0].reaches(&states[3]), "{kind:?}");
}

#[test]
fn every_kind_of_key_is_rotated_without_an_outage() {
    let mut namespace = Namespace::installed();
    for &kind in Kind::value_variants() {
        let mut record = namespace.record();
        record.order_rotation(kind, false, namespace.now_s).unwrap();
        namespace.save(&record);
        check_steps(&namespace.finish_rotation(), kind);
    }
}

#[test]
fn a_stepwise_rotation_goes_on_only_after_its_step_was_reported() {
    let mut record = Namespace::installed().record();
    let phase = |record: &Record| record.rotation.as_ref().unwrap().phase;

    record.order_rotation(Kind::Ca, true, START_S).unwrap();
    record.continue_rotation(true, None, START_S).unwrap();
    assert!(record.is_rotating(), "the workers may lack the new authority");
    record.continue_rotation(true, None, START_S + DELIVERY_S).unwrap();
    assert!(!record.is_rotating());

    let other = record.order_rotation(Kind::Passwords, true, START_S);
    assert!(matches!(other, Err(Error::OtherRotation { .. })));
    record.order_rotation(Kind::Ca, true, START_S).unwrap();
    assert_eq!(phase(&record), Phase::Add);

    record.rotation.as_mut().unwrap().progress = Progress::Reported;
    record.order_rotation(Kind::Ca, true, START_S).unwrap();
    assert_eq!(phase(&record), Phase::Use);
}

#[test]
fn a_lost_or_outdated_record_overwrites_nothing() {
    let mut namespace = Namespace::installed();
    let backup = namespace.record();
    namespace.found.secrets.remove(AUTHORITY);
    assert!(matches!(namespace.keep(), Err(Error::RecordLost { .. })));

    let mut record = Record::recover(&namespace.found, namespace.now_s).unwrap();
    record.order_rotation(Kind::Ca, false, namespace.now_s).unwrap();
    namespace.save(&record);
    check_steps(&namespace.finish_rotation(), Kind::Ca);

    namespace.save(&backup);
    assert!(matches!(namespace.keep(), Err(Error::RecordOutdated { .. })));
}

#[test]
fn the_other_secrets_follow_a_supplied_one() {
    let other_cluster = Namespace::installed();
    let name = Holder::Coordinator.secret();
    let files = other_cluster.found.get(name).unwrap().files.clone();

    let mut namespace = Namespace::empty();
    namespace.found.existing.push(name.to_owned());
    assert!(matches!(namespace.keep(), Err(Error::Awaited { name: "holdfast-coordinator" })));
    assert!(namespace.found.get(name).is_none());

    namespace.found.secrets.insert(name, Secret { files: files.clone(), ..Secret::default() });
    namespace.keep().unwrap();
    assert!(namespace.reaches(&namespace));
    assert!(namespace.found.get(name).unwrap().files == files);
    let order = namespace.record().order_rotation(Kind::TokenSecret, true, START_S);
    assert!(matches!(order, Err(Error::SuppliedKey)));

    namespace.found.secrets.get_mut(name).unwrap().files.remove("cluster.keyring");
    assert!(matches!(namespace.keep(), Err(Error::MissingKey { key: "cluster.keyring", .. })));
}

#[test]
fn a_supplied_certificate_is_served_and_trusted() {
    let issuer = Namespace::installed();
    let entries = ["tls.crt", "tls.key", "ca.crt"].map(|key| (key, issuer.file(Holder::Coordinator, key)));

    let mut namespace = Namespace::empty();
    namespace.supply("holdfast-coordinator-tls", &entries);
    namespace.keep().unwrap();
    assert_eq!(namespace.file(Holder::Coordinator, "tls.crt"), issuer.file(Holder::Coordinator, "tls.crt"));
    assert!(namespace.reaches(&namespace));
}

/// Supplies the nodes' certificate from a new authority, as cert-manager does when it renews both. Returns it.
fn renew_with_authority(namespace: &mut Namespace) -> String {
    let mut issuer = Namespace { now_s: namespace.now_s, ..Namespace::empty() };
    issuer.keep().unwrap();
    let entries = ["tls.crt", "tls.key", "ca.crt"].map(|key| (key, issuer.file(Holder::Coordinator, key)));
    namespace.supply("holdfast-coordinator-tls", &entries);
    issuer.file(Holder::Coordinator, "tls.crt").to_owned()
}

#[test]
fn a_supplied_certificates_new_authority_is_trusted_before_it_is_used() {
    const PASS_S: u64 = 30;
    // The second renewal comes during each step of the first, and after it.
    for passes_between in 1..14 {
        let mut namespace = Namespace::empty();
        let first = renew_with_authority(&mut namespace);
        namespace.keep().unwrap();

        let mut states = vec![namespace.clone()];
        let mut newest = String::new();
        for pass in 0..passes_between + 12 {
            if pass == 0 || pass == passes_between {
                newest = renew_with_authority(&mut namespace);
            }
            namespace.now_s += PASS_S;
            namespace.keep().unwrap();
            states.push(namespace.clone());
        }

        // One pod may have the Secrets of any pass within the time that their delivery takes, and another the latest.
        for window in states.windows((DELIVERY_S / PASS_S) as usize) {
            let (earliest, latest) = (&window[0], window.last().unwrap());
            assert!(earliest.reaches(latest) && latest.reaches(earliest), "{passes_between}");
        }
        assert_eq!(namespace.file(Holder::Coordinator, "tls.crt"), newest);
        assert!(!namespace.trusts(Holder::Worker, &first, "localhost"));
    }
}

#[test]
fn an_expired_certificate_does_not_wait_for_its_successors_authority() {
    let mut namespace = Namespace::empty();
    renew_with_authority(&mut namespace);
    namespace.keep().unwrap();

    namespace.now_s += 400 * DAY_S;
    let renewed = renew_with_authority(&mut namespace);
    namespace.keep().unwrap();
    assert_eq!(namespace.file(Holder::Coordinator, "tls.crt"), renewed);
}

#[test]
fn users_come_from_a_secret_and_keep_their_hashes() {
    let mut namespace = Namespace::installed();
    let admin = namespace.users().remove(0);

    namespace.supply(USERS, &[("ann.lee.operator", "hush\n"), ("bob", "hush")]);
    let error = namespace.keep().unwrap_err();
    assert!(matches!(&error, Error::InvalidKey { key, .. } if key == "bob"));
    assert!(!error.to_string().contains("hush"));

    let users = namespace.users();
    assert_eq!((users.len(), &users[0]), (2, &admin));
    assert!(users[1]["username"] == "ann.lee" && users[1]["role"] == "operator");
    assert_eq!(
        namespace.file(Holder::Monitor, "users.json"),
        namespace.file(Holder::Coordinator, "users.json")
    );

    namespace.supply(USERS, &[("ann.lee.admin", "hush")]);
    namespace.keep().unwrap();
    assert_eq!(namespace.users()[1]["password_hash"], users[1]["password_hash"]);
}

#[test]
fn a_pod_is_outdated_while_it_runs_with_what_it_read_before_the_change() {
    let pod = |started_at: &str, metadata: Value| {
        let container = json!({"state": {"running": {"startedAt": started_at}}});
        json!({"metadata": metadata, "status": {"containerStatuses": [container]}})
    };
    let (since_s, now_s) = (60, 600);

    let cases = [
        (pod("1970-01-01T00:00:59Z", json!({})), true),
        (pod("1970-01-01T00:01:00Z", json!({})), false),
        (pod("1970-01-01T00:00:00Z", json!({"deletionTimestamp": "1970-01-01T00:11:00Z"})), true),
        (pod("1970-01-01T00:00:00Z", json!({"deletionTimestamp": "1970-01-01T00:09:00Z"})), false),
        (json!({"status": {"phase": "Pending"}}), false),
    ];
    for (pod, expected) in cases {
        assert_eq!(is_outdated(&pod, since_s, now_s), expected, "{pod}");
    }
}

#[test]
fn the_nodes_are_restarted_only_while_all_are_ready() {
    let set = |ready: u64, updated: u64| {
        let status = json!({"observedGeneration": 2, "replicas": 3, "readyReplicas": ready, "updatedReplicas": updated});
        json!({"metadata": {"generation": 2}, "spec": {"replicas": 3}, "status": status})
    };
    assert_eq!([set(3, 3), set(2, 3), set(3, 2)].map(|set| is_at_rest(&set, 3)), [true, false, false]);
    assert!(!is_at_rest(&set(3, 3), 5), "two members have no pod");
}

#[test]
fn the_commands_token_is_private() {
    let folder = tempfile::tempdir().unwrap();
    let files = Files::from([("token".into(), "secret".into()), ("password".into(), "secret".into())]);
    write_command_files(folder.path(), &files).unwrap();

    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    assert_eq!(std::fs::read_to_string(folder.path().join("token")).unwrap(), "secret");
    assert_eq!(program::private::exposed(&folder.path().join("token")), None);
}

#[test]
fn a_servers_rollout_that_does_not_end_is_overdue() {
    assert!(!is_overdue(Holder::Coordinator, START_S, START_S + 60));
    assert!(is_overdue(Holder::Coordinator, START_S, START_S + DAY_S));
    assert!(!is_overdue(Holder::Worker, START_S, START_S + DAY_S));
}

#[test]
fn a_repeated_command_begins_no_rotation_before_the_last_one_was_reported() {
    let mut namespace = Namespace::installed();
    let mut record = namespace.record();
    record.order_rotation(Kind::ClusterSecret, false, namespace.now_s).unwrap();
    namespace.save(&record);
    namespace.finish_rotation();

    let begins = |mut record: Record, kind: Kind, delay_s: u64| {
        record.order_rotation(kind, false, namespace.now_s + delay_s).unwrap();
        record.is_rotating()
    };
    assert!(!begins(namespace.record(), Kind::ClusterSecret, 60));
    assert!(begins(namespace.record(), Kind::TokenSecret, 60));
    assert!(begins(namespace.record(), Kind::ClusterSecret, 2 * DAY_S));
    assert!(begins(Record { unreported: None, ..namespace.record() }, Kind::ClusterSecret, 60));
}

#[test]
fn a_certificate_changes_its_source_only_after_its_secret_was_deleted() {
    let issuer = Namespace::installed();
    let entries = ["tls.crt", "tls.key", "ca.crt"].map(|key| (key, issuer.file(Holder::Coordinator, key)));
    let check_change = |namespace: &mut Namespace| {
        let before = namespace.programs_files();
        assert!(matches!(namespace.keep(), Err(Error::SourceChanged { name: "holdfast-coordinator", .. })));
        assert!(namespace.programs_files() == before);

        namespace.found.secrets.remove(Holder::Coordinator.secret());
        namespace.keep().unwrap();
        assert!(namespace.reaches(namespace));
    };

    let mut namespace = Namespace::installed();
    namespace.supply("holdfast-coordinator-tls", &entries);
    check_change(&mut namespace);

    namespace.found.secrets.remove("holdfast-coordinator-tls");
    check_change(&mut namespace);
}
