//! The daemons and the monitor, with the nodes as the relay of their check-ins. Each has one round a second.

use super::receivers::{Alertmanager, Labels, Webhook};
use super::script::{Disturbance, MONITOR, Script, time};
use crate::sample::{look, silent, well};
use crate::simulated::Daemon;
use api::check_in::FullCheckIn;
use api::witness::DaemonState;
use recovery::act::alert_messages::{Context, Ending, Links};
use recovery::act::outbox::{Audience, Outbox};
use recovery::act::sender::{Senders, Turn};
use recovery::observe::incidents::split_off_notices;
use recovery::observe::observation::{NodeView, Observation};
use recovery::reporting;
use recovery::status::PublishedStatus;
use std::collections::BTreeMap;
use std::sync::Arc;
use triage::evidence::cluster_view::HeardDaemon;
use triage::evidence::report::seconds_between;
use triage::ledger::End;
use triage::ledger::life::severity_of;
use triage::ledger::{Accounts, Ledger, REMEMBERED_SECONDS, Role, Stored, Unclosed};
use triage::verdict::Verdict;
use triage::{ClusterView, Finding, Incident};

const WEBHOOK: &str = "chat";
const RENEWAL_SECONDS: u64 = 60;
/// For this long a new monitor leaves its predecessor's alerts alone.
const MONITOR_GRACE_SECONDS: u64 = 75;

/// What a daemon's process has in memory.
struct Process {
    ledger: Ledger,
    published: PublishedStatus,
    senders: Senders,
    to_webhook: Outbox,
    to_alertmanager: Outbox,
    renewed_at: u64,
}

struct Host {
    id: String,
    node: String,
    /// The daemon's tracker and audit.
    daemon: Daemon,
    process: Option<Process>,
    /// The files of the two outboxes.
    saved: [Vec<u8>; 2],
    /// What the daemon sees of a healthy cluster, and when it is cut off.
    looks: [Observation; 2],
}

impl Host {
    fn new(number: usize) -> Host {
        let node = format!("n{number}");
        let nodes = ["n1", "n2", "n3"].map(|name| NodeView { startable: name == node, ..well(name) });
        // Plans of different daemons must have different ids.
        let daemon = Daemon { ids: 1_000 * number as u32, ..Daemon::new() };
        let looks = [look(0, nodes), look(0, [silent(), silent(), silent()])];
        Host { id: format!("d{number}"), node, daemon, process: None, saved: Default::default(), looks }
    }

    fn start(&mut self, second: u64) -> Process {
        self.daemon = std::mem::replace(&mut self.daemon, Daemon::new()).restarted();
        let [to_webhook, to_alertmanager] = self.saved.each_ref().map(|saved| Outbox::read(saved));

        let mut ledger = Ledger::new(Role::Daemon, 1);
        let restored = Vec::from_iter(to_webhook.alerts().chain(to_alertmanager.alerts()).cloned());
        reporting::restore(&mut ledger, &restored, time(second));

        let mut published = PublishedStatus { webhook: Some(WEBHOOK.into()), ..PublishedStatus::default() };
        published.check_in.id.clone_from(&self.id);
        Process { ledger, published, senders: Senders::default(), to_webhook, to_alertmanager, renewed_at: 0 }
    }

    fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            self.saved = [process.to_webhook, process.to_alertmanager]
                .map(|outbox| serde_json::to_vec(&outbox).unwrap());
        }
    }

    fn decide(&mut self, process: &mut Process, observation: &Observation) {
        let mut alerts = Vec::new();
        let decision = self.daemon.sees_and(observation, |round, decision| {
            alerts = reporting::report(&mut process.ledger, round, decision).alerts;
        });

        let state = DaemonState { guards: vec![self.node.clone()], ..DaemonState::default() };
        process.published.alerts = Some(alerts);
        process.published.show_plans(&decision.plans, &self.daemon.history, observation.at_ms);
        process.published.show_state(state, &self.daemon.history, observation);
        process.published.facts.repairs =
            process.published.repairs.iter().map(|(repair, _)| repair.clone()).collect();
    }
}

impl Process {
    fn send_to_webhook(&mut self, webhook: &mut Webhook, second: u64) {
        let now_ms = time(second).as_millisecond() as u64;
        let outbox = &mut self.to_webhook;
        let changes =
            self.senders.update_outbox(outbox, &self.published, WEBHOOK, Audience::People, |_| false, now_ms);
        if !changes.is_empty() {
            let body = changes.webhook(None, &Links::default(), |_| Ending::default());
            webhook.receive(&body, &self.senders.own_id, second);
            outbox.delivered();
        }
        self.senders.publish(outbox, &mut self.published);
    }

    fn send_to_alertmanager(&mut self, alertmanager: &mut Alertmanager, second: u64) {
        let now_ms = time(second).as_millisecond() as u64;
        let outbox = &mut self.to_alertmanager;
        let changes =
            outbox.update(self.published.alerts.as_ref().unwrap(), Audience::Mirror, |_| Turn::Own, now_ms);
        if changes.is_empty() && second < self.renewed_at + RENEWAL_SECONDS {
            return;
        }

        outbox.delivered();
        let context = Context { verdict: None, labels: &BTreeMap::new(), links: &Links::default(), now_ms };
        alertmanager.receive(
            changes.alertmanager(&outbox.accepted_alerts(), &context),
            &self.senders.own_id,
            second,
        );
        self.renewed_at = second;
    }
}

#[derive(Default)]
struct Monitor {
    ledger: Option<Ledger>,
    started_at: u64,
    /// Its recent records, by id.
    records: BTreeMap<String, Stored>,
    verdict: Option<Verdict>,
}

impl Monitor {
    fn observe(&mut self, view: &ClusterView, findings: &[Finding], second: u64) -> Vec<Unclosed> {
        if self.ledger.is_none() {
            self.started_at = second;
        }
        let ledger = self.ledger.get_or_insert_with(|| Ledger::new(Role::Monitor, 1));

        let is_recent = |end: End| seconds_between(end.at, view.at) < REMEMBERED_SECONDS;
        self.records.retain(|_, record| record.end.is_none_or(is_recent));

        let accounts = Accounts { stored: self.records.values().cloned().collect(), ..Accounts::default() };
        let update = ledger.update(view, findings, &accounts);
        for incident in &update.incidents {
            let id = incident.id.clone().unwrap();
            let Finding { cause, nodes, .. } = incident.finding.clone();
            let escalations = Vec::new();
            self.records
                .insert(id.clone(), Stored { id, cause, nodes, project: None, end: None, escalations });
        }

        let unclosed = ledger.unclosed();
        for record in self.records.values_mut() {
            let incident = unclosed.iter().find(|incident| incident.id == record.id);
            record.escalations = incident.map(|incident| incident.escalations.clone()).unwrap_or_default();
            if update.closed.contains(&record.id) {
                record.end = Some(End { at: view.at, is_repaired: false });
            }
        }

        let verdict = Verdict::new(view, &Incident::describe_all(update.incidents, view));
        self.verdict = Some(Verdict { daemons: view.running_daemons(), ..verdict });
        unclosed
    }

    /// Does what the metrics and the rules do: they relay the ledger, and keep what an earlier monitor said for a while.
    fn relay(&self, unclosed: &[Unclosed], rules: &mut Alertmanager, second: u64) {
        let shown = unclosed.iter().filter(|incident| !incident.is_restored);
        for escalation in shown.flat_map(|incident| &incident.escalations) {
            let mut labels = Labels::from([("kind".into(), escalation.kind.clone())]);
            labels.insert("severity".into(), severity_of(escalation).to_string());
            labels.extend(escalation.nodes.first().map(|node| ("node".into(), node.clone())));
            rules.fire(labels, second, "monitor", second);
        }

        let is_new = second < self.started_at + MONITOR_GRACE_SECONDS;
        rules.resolve_if(
            |_, last_seen| last_seen < second && !(is_new && last_seen < self.started_at),
            "monitor",
            second,
        );
    }
}

pub struct Site {
    hosts: [Host; 3],
    monitor: Monitor,
    /// Each daemon's last check-in, with its second.
    check_ins: BTreeMap<String, (u64, FullCheckIn)>,
    pub webhook: Webhook,
    /// What the daemons send to Alertmanager.
    pub alertmanager: Alertmanager,
    /// What Prometheus sends to Alertmanager.
    pub rules: Alertmanager,
    /// For each fault, the ids that the undisturbed observers had for it in the last second of its first stage.
    pub ids: BTreeMap<usize, Vec<String>>,
}

impl Site {
    pub fn new() -> Site {
        Site {
            hosts: [1, 2, 3].map(Host::new),
            monitor: Monitor::default(),
            check_ins: BTreeMap::new(),
            webhook: Webhook::default(),
            alertmanager: Alertmanager::default(),
            rules: Alertmanager::default(),
            ids: BTreeMap::new(),
        }
    }

    pub fn play_second(&mut self, script: &Script, second: u64) {
        // Every observer hears only the check-ins of earlier seconds, so two daemons can act at once.
        let view = self.relayed_view(second);
        self.play_monitor(script, &view, second);
        for number in 1..=3 {
            self.play_daemon(script, number, &view, second);
        }
        self.alertmanager.resolve_if(|_, expiry| expiry <= second, "expiry", second);
        self.note_ids(script, second);
    }

    /// Whether no observer and no receiver has anything open.
    pub fn is_at_rest(&self) -> bool {
        let is_idle = |process: &Process| {
            process.ledger.unclosed().is_empty()
                && process.to_webhook.alerts().chain(process.to_alertmanager.alerts()).next().is_none()
        };
        self.hosts.iter().filter_map(|host| host.process.as_ref()).all(is_idle)
            && self.webhook.open_pages() == 0
            && !self.alertmanager.has_alerts()
            && !self.rules.has_alerts()
    }

    fn relayed_view(&self, second: u64) -> Arc<ClusterView> {
        let mut view = ClusterView::clone(&self.hosts[0].looks[0].cluster);
        view.at = time(second);
        for (id, (checked_in_at, check_in)) in &self.check_ins {
            let age_ms = (second - checked_in_at) * 1_000;
            let relay = &mut view.nodes[0];
            relay.service.as_mut().unwrap().daemons.push(check_in.contact(age_ms));
            relay.witness.get_or_insert_default().daemons.insert(id.clone(), check_in.state.clone().unwrap());
            view.add_daemon_facts([HeardDaemon::new(id.clone(), age_ms, check_in.facts.clone().unwrap())]);
        }
        Arc::new(view)
    }

    fn play_monitor(&mut self, script: &Script, view: &ClusterView, second: u64) {
        if script.disturbance(MONITOR, second).is_some() {
            self.monitor.ledger = None;
            self.monitor.verdict = None;
            return;
        }
        let unclosed = self.monitor.observe(view, &script.findings(MONITOR, second), second);
        self.monitor.relay(&unclosed, &mut self.rules, second);
    }

    fn play_daemon(&mut self, script: &Script, number: usize, view: &Arc<ClusterView>, second: u64) {
        let host = &mut self.hosts[number - 1];
        let disturbance = script.disturbance(number, second);
        if disturbance == Some(Disturbance::Down) {
            return host.stop();
        }

        let is_cut_off = disturbance == Some(Disturbance::CutOff);
        let mut observation = host.looks[usize::from(is_cut_off)].clone();
        observation.at_ms = time(second).as_millisecond() as u64;
        if disturbance.is_some() {
            Arc::make_mut(&mut observation.cluster).at = time(second);
        } else {
            observation.cluster = view.clone();
        }
        if !is_cut_off {
            observation.monitor.clone_from(&self.monitor.verdict);
            (observation.findings, observation.notices) = split_off_notices(script.findings(number, second));
        }

        let mut process = host.process.take().unwrap_or_else(|| host.start(second));
        host.decide(&mut process, &observation);
        process.send_to_webhook(&mut self.webhook, second);
        process.send_to_alertmanager(&mut self.alertmanager, second);
        if !is_cut_off {
            self.check_ins.insert(host.id.clone(), (second, process.published.next_check_in()));
        }
        host.process = Some(process);
    }

    fn note_ids(&mut self, script: &Script, second: u64) {
        for (index, fault) in script.faults.iter().enumerate() {
            if fault.stages[0].seconds.end != second + 1 {
                continue;
            }

            let of_daemons =
                self.hosts.iter().map(|host| host.process.as_ref().map(|process| &process.ledger));
            let ledgers = [self.monitor.ledger.as_ref()].into_iter().chain(of_daemons);
            // An observer needs a few rounds after its return to hear the others, and they to hear it.
            let is_settled =
                |observer| (second - 5..=second).all(|at| script.disturbance(observer, at).is_none());
            let settled =
                ledgers.zip(0..).filter_map(|(ledger, observer)| ledger.filter(|_| is_settled(observer)));

            let open = settled
                .flat_map(Ledger::open)
                .filter(|(_, finding)| fault.is_named_by(finding.kind.as_str(), &finding.nodes));
            self.ids.insert(index, open.map(|(id, _)| id.clone()).collect());
        }
    }
}
