//! Who was told: from the daemons' audits to the answer, and through storage.

use super::*;
use crate::incidents::told::{self, Reach};
use triage::evidence::alerting::{AlertReceiver, Routing, RoutingState, Trigger};

/// A monitor whose daemons have one receiver, with an open incident that has needed a person for 20 seconds.
async fn needing_a_person() -> Watch {
    let mut watch = Watch::start().await;
    watch.alerting.coverage = Coverage::Complete;
    watch.alerting.receivers.insert(AlertReceiver { name: "chat".into(), is_alertmanager: false });
    watch.rounds(30, over_memory);
    watch
}

impl Watch {
    fn record(&self) -> IncidentRecord {
        Arc::unwrap_or_clone(self.recorder.records().remove(0))
    }

    /// Adds an audit record about an alert, whose id the monitor does not know.
    fn alert(&mut self, mut alert: Value) {
        let at = after(self.second.into());
        alert["at"] = json!(at);
        alert["incident"] = json!("the-daemons-own-id");
        alert["kind"] = json!("resource_exhaustion");
        alert["nodes"] = json!(["node-2"]);
        self.audit.push(json!({"at": at, "id": "daemon", "phase": "config", "alert": alert}));
        self.rounds(2, over_memory);
    }

    fn page(&mut self, sender: &str, result: &str, tries: u32) {
        self.alert(json!({"event": "delivery", "first_tried_at": after(36.0), "sender": sender,
            "receiver": {"name": "chat", "is_alertmanager": false}, "message": "page", "result": result,
            "tries": tries}));
    }

    fn routing(&mut self, state: &str, empty_receivers: &[&str]) {
        self.alert(json!({"event": "routing", "alertmanager": "AM", "alert": "Full", "severity": "critical",
            "state": state, "receivers": ["people"], "empty_receivers": empty_receivers, "group_wait_seconds": 10}));
    }

    fn told(&self) -> Vec<String> {
        told::timeline_entries(&self.record()).map(|entry| entry.text).collect()
    }
}

#[tokio::test]
async fn the_tries_of_all_daemons_make_one_line_that_survives_a_restart() {
    let mut watch = needing_a_person().await;
    watch.page("host-1", "unreachable", 1);
    watch.page("host-1", "unreachable", 4);
    watch.page("host-2", "unreachable", 1);

    assert_eq!(watch.told(), ["Page to chat: not delivered (no connection), after 4 tries"]);
    assert_eq!(told::answer(&watch.record()).reach, Reach::Nobody);

    watch.page("host-1", "accepted", 5);
    let before = watch.record();
    let mut watch = watch.restart_after(1).await;
    assert_eq!(watch.record().alerts, before.alerts);
    watch.alerting.coverage = Coverage::Complete;
    watch.rounds(3, over_memory);

    let report = watch.history.incident(before.id.clone(), None).await.unwrap().unwrap();
    assert_eq!(report.record.alerts, before.alerts);
    assert_eq!(told::answer(&report.record).text, "A page was accepted by chat.");
    assert_eq!(report.timeline.iter().filter(|entry| entry.kind == EntryKind::Alert).count(), 2);
    let draft = crate::pages::postmortem::draft(&report, &Default::default(), after(99.0));
    assert!(draft.contains("| Page | chat | accepted, after 5 tries | host-1 |"), "{draft}");
}

#[tokio::test]
async fn alertmanager_has_told_somebody_only_if_it_routes_the_alert_to_a_receiver_that_notifies() {
    for (state, empty_receivers, reach) in [
        ("active", &[][..], Reach::Told),
        ("active", &["people"][..], Reach::Nobody),
        ("silenced", &[][..], Reach::Nobody),
        ("inhibited", &[][..], Reach::Unknown),
        ("unknown", &[][..], Reach::Unknown),
    ] {
        let mut watch = needing_a_person().await;
        // Two daemons report it.
        watch.routing(state, empty_receivers);
        watch.routing(state, empty_receivers);

        assert_eq!(told::answer(&watch.record()).reach, reach, "{state}");
        assert_eq!(watch.told().len(), 1);
    }
}

#[tokio::test]
async fn an_alert_that_is_gone_within_its_group_wait_may_have_told_nobody() {
    let mut watch = needing_a_person().await;
    watch.routing("active", &[]);

    for wait_s in [10, 300] {
        let known = Some(wait_s as u64);
        for (wait, lasted_s, reach) in [
            (known, wait_s - 1, Reach::Unknown),
            (known, wait_s, Reach::Told),
            (None, 299, Reach::Unknown),
            (None, 300, Reach::Told),
        ] {
            // Without a later state, it is the incident that ends.
            for later_state in [None, Some(RoutingState::Silenced), Some(RoutingState::Inhibited)] {
                let mut record = watch.record();
                let routings = &mut record.alerts.as_mut().unwrap().routings;
                routings[0].group_wait_seconds = wait;
                let active = routings[0].clone();
                let at = active.at + jiff::SignedDuration::from_secs(lasted_s);
                match later_state {
                    Some(state) => routings.push(Routing { at, state, ..active }),
                    None => record.ended_at = Some(at),
                }

                let answer = told::answer(&record);
                assert_eq!(answer.reach, reach, "{wait:?}, {lasted_s} s, {later_state:?}");
                assert_eq!(answer.text.contains("group_wait"), reach == Reach::Unknown);
                assert_eq!(told::lines(&record)[0].reach, reach);
            }
        }
    }
}

#[tokio::test]
async fn a_later_record_settles_a_routing_that_was_not_known() {
    let mut watch = needing_a_person().await;
    watch.routing("unknown", &[]);
    watch.routing("active", &["people"]);

    assert_eq!(told::answer(&watch.record()).reach, Reach::Nobody);
}

#[tokio::test]
async fn a_page_that_timed_out_may_have_told_somebody() {
    let mut watch = needing_a_person().await;
    watch.page("host-1", "timed_out", 1);

    let answer = told::answer(&watch.record());
    assert_eq!(answer.reach, Reach::Unknown);
    assert_eq!(answer.text, "Not known: chat did not confirm the alert, but may have got it.");
    assert_eq!(told::lines(&watch.record())[0].reach, Reach::Unknown);
}

#[tokio::test]
async fn a_full_record_still_takes_the_page_that_got_through() {
    let mut watch = needing_a_person().await;
    for daemon in 0..40 {
        watch.page(&format!("host-{daemon}"), "timed_out", 1);
    }
    watch.page("last", "accepted", 1);

    let record = watch.record();
    assert_eq!(told::answer(&record).reach, Reach::Told);
    assert!(record.alerts.is_some_and(|alerts| alerts.truncated && alerts.deliveries.len() == 31));
}

#[tokio::test]
async fn nobody_was_told_is_said_only_if_every_daemon_would_have_recorded_an_alert() {
    let mut watch = needing_a_person().await;
    let mut reach_with = |coverage| {
        watch.alerting.coverage = coverage;
        watch.rounds(3, over_memory);
        told::answer(&watch.record()).reach
    };

    assert_eq!(reach_with(Coverage::Complete), Reach::Nobody);
    assert_eq!(reach_with(Coverage::NoDaemon), Reach::Unknown);
    assert_eq!(reach_with(Coverage::Complete), Reach::Nobody);
    assert_eq!(reach_with(Coverage::EarlierRelease), Reach::Unknown);
    assert_eq!(reach_with(Coverage::Complete), Reach::Unknown, "the daemon was upgraded meanwhile");
}

#[test]
fn an_incident_of_an_earlier_release_does_not_claim_that_nobody_was_told() {
    let stored = json!({"id": "i1", "kind": "process_crash", "cause": "crashed", "title": "node-1 has crashed",
        "nodes": ["node-1"], "severity": "warning", "started_at": after(0.0), "detected_at": after(1.0),
        "ended_at": after(90.0), "outcome": "resolved", "evidence": [], "instruction": "Start node-1.",
        "repair_ids": [], "divergences": []});

    let record: IncidentRecord = serde_json::from_value(stored).unwrap();

    assert_eq!(told::answer(&record).reach, Reach::Unknown);
    assert_eq!(told::trigger_sentence(&record), None);
}

#[tokio::test]
async fn a_trigger_is_told_once_for_all_its_steps() {
    let mut watch = Watch::start().await;
    watch.alerting.coverage = Coverage::Complete;
    for _ in 0..2 {
        watch.audit("plan", "crashed", &[("intent", "")]);
        watch.audit.last_mut().unwrap()["trigger"] =
            json!({"source": "alertmanager", "alert": "HoldfastWakeUp"});
        watch.rounds(1, |_| {});
    }
    watch.audit("plan", "crashed", &[("outcome", "repaired")]);
    watch.rounds(5, |_| {});

    let report = watch.history.incident("plan".into(), Some(watch.record())).await.unwrap().unwrap();
    let triggers = report.timeline.iter().filter(|entry| entry.text.contains("HoldfastWakeUp"));
    assert_eq!(triggers.count(), 1);
    assert_eq!(report.record.trigger, Some(Trigger::Alertmanager { alert: "HoldfastWakeUp".into() }));
    assert_eq!(told::answer(&report.record).reach, Reach::NotNeeded);
}

#[tokio::test]
async fn a_notice_of_a_take_over_is_no_alert_that_was_refused() {
    let mut watch = needing_a_person().await;
    watch.page("host-1", "accepted", 1);
    let mut record = watch.record();
    record.alerts.as_mut().unwrap().deliveries[0].message =
        triage::evidence::alerting::MessageKind::TakenOver;

    let text = told::answer(&record).text;
    assert!(text.contains("no recovery daemon sent an alert"), "{text}");
}
