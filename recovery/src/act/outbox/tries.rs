//! PURE. Counts the tries to deliver an incident's messages to one receiver, and decides which of them are recorded.
//!
//! A receiver that is down for a day sees 1,440 tries. The audit gets the 1st, the 4th, the 16th and so on, and the last.

use super::{Item, Outbox};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use triage::Severity;
use triage::evidence::alerting::{
    AlertEvent, AlertReceiver, AlertRecord, Delivery, DeliveryOutcome, MessageKind,
};

/// After this many records about an incident, only the final try of a message is recorded, and no renewal at all. That
/// bounds the records about a receiver that fails every other time.
const MAX_RECORDS: u32 = 20;

/// One try to deliver a message, which may be about several incidents.
#[derive(Debug, Clone)]
pub struct Attempt<'a> {
    pub at: Timestamp,
    /// This daemon's host.
    pub sender: &'a str,
    pub receiver: &'a AlertReceiver,
    pub outcome: DeliveryOutcome,
    /// Whether the try has failed, and no other follows.
    pub is_given_up: bool,
    /// The ids of the incidents that operators have taken over.
    pub taken_over: &'a [String],
}

/// The tries for one incident. They are saved with the outbox, so a restart continues the count.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Tries {
    /// The tries since the receiver last accepted a message.
    count: u32,
    first_at: Option<Timestamp>,
    /// How many records were made for the incident.
    records: u32,
}

impl Item {
    /// What the message that was just tried says about this item. `None` if it does not mention the item.
    fn message_kind(&self, attempt: &Attempt<'_>) -> Option<MessageKind> {
        if !self.is_in_flight {
            // Every message to Alertmanager also renews the alerts that it has accepted.
            let is_renewed = attempt.receiver.is_alertmanager && self.accepted.is_some();
            return is_renewed.then_some(MessageKind::Renewal);
        }

        let is_taken_over = self.latest.incident.as_ref().is_some_and(|id| attempt.taken_over.contains(id));
        let has_ended = self.is_over;
        Some(match &self.accepted {
            None if has_ended => MessageKind::LateNotice,
            Some(_) if has_ended && is_taken_over => MessageKind::TakenOver,
            Some(_) if has_ended => MessageKind::AllClear,
            Some(accepted) if self.latest.severity <= accepted.severity => MessageKind::Repeat,
            _ if self.latest.severity == Severity::Critical => MessageKind::Page,
            _ => MessageKind::Warning,
        })
    }

    /// Counts a try, and returns its record if it deserves one.
    fn count_try(&mut self, attempt: &Attempt<'_>) -> Option<AlertRecord> {
        let message = self.message_kind(attempt)?;
        let tries = self.tries.count.saturating_add(1);
        let first_tried_at = self.tries.first_at.unwrap_or(attempt.at);

        let is_final = attempt.outcome == DeliveryOutcome::Accepted || attempt.is_given_up;
        self.tries.count = if is_final { 0 } else { tries };
        self.tries.first_at = (!is_final).then_some(first_tried_at);

        let has_room = self.tries.records < MAX_RECORDS;
        let is_recorded = match (is_final, message) {
            (true, MessageKind::Renewal) => has_room && tries > 1,
            (true, _) => true,
            (false, _) => has_room && is_power_of_four(tries),
        };
        if !is_recorded {
            return None;
        }

        self.tries.records = self.tries.records.saturating_add(1);
        let delivery = Delivery {
            at: attempt.at,
            first_tried_at,
            sender: attempt.sender.to_owned(),
            receiver: attempt.receiver.clone(),
            message,
            outcome: attempt.outcome,
            tries,
            is_given_up: attempt.is_given_up,
        };
        Some(AlertRecord {
            incident: self.latest.incident.clone(),
            kind: self.latest.kind.clone(),
            nodes: self.latest.nodes.clone(),
            event: AlertEvent::Delivery(delivery),
        })
    }
}

impl Outbox {
    /// Counts a try to deliver the last message, and returns the records for the audit. It must be called before
    /// [`Outbox::delivered`].
    pub fn count_try(&mut self, attempt: &Attempt<'_>) -> Vec<AlertRecord> {
        self.items.iter_mut().filter_map(|item| item.count_try(attempt)).collect()
    }
}

fn is_power_of_four(number: u32) -> bool {
    number.is_power_of_two() && number.trailing_zeros().is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::super::tests::alert;
    use super::super::{Alert, Audience};
    use super::*;
    use crate::act::sender::Turn;
    use DeliveryOutcome::{Accepted, Refused, Unreachable};

    /// Tries to deliver what is due in this minute, and returns what is recorded.
    fn try_at(outbox: &mut Outbox, open: &[Alert], minute: u64, outcome: DeliveryOutcome) -> Vec<String> {
        // A better cause is due once it has lasted for a while.
        for second in [0, 30] {
            outbox.update(open, Audience::Mirror, |_| Turn::Own, (minute * 60 + second) * 1_000);
        }

        let receiver = AlertReceiver { name: "AM".into(), is_alertmanager: true };
        let attempt = Attempt {
            at: Timestamp::from_second(minute as i64 * 60).unwrap(),
            sender: "host-1",
            receiver: &receiver,
            outcome,
            is_given_up: false,
            taken_over: &[],
        };
        let records = outbox.count_try(&attempt);
        if outcome == Accepted {
            outbox.delivered();
        }
        records.iter().map(AlertRecord::to_string).collect()
    }

    #[test]
    fn each_message_is_recorded_as_what_it_says() {
        let page = alert("a", Some(0));
        let warning = [Alert { severity: Severity::Warning, ..page.clone() }];
        let explained = [Alert { is_explained: true, ..page.clone() }];
        let mut outbox = Outbox::default();

        assert_eq!(try_at(&mut outbox, &warning, 1, Accepted), ["warning to AM: accepted"]);
        assert!(try_at(&mut outbox, &warning, 2, Accepted).is_empty(), "a renewal is routine");
        assert_eq!(try_at(&mut outbox, &[page], 3, Accepted), ["page to AM: accepted"]);
        assert_eq!(try_at(&mut outbox, &explained, 4, Accepted), ["repeat to AM: accepted"]);
        assert_eq!(try_at(&mut outbox, &[], 5, Accepted), ["all-clear to AM: accepted"]);
    }

    #[test]
    fn a_day_of_failures_makes_few_records_however_often_the_daemon_restarts() {
        let open = [alert("a", Some(0))];
        let mut outbox = Outbox::default();
        let mut records = Vec::new();
        for minute in 1..1_440 {
            records.extend(try_at(&mut outbox, &open, minute, Refused { status: 503 }));
            outbox = Outbox::read(&serde_json::to_vec(&outbox).unwrap());
        }

        assert_eq!(records.len(), 6);
        assert_eq!(records[5], "page to AM: refused with HTTP 503, after 1024 tries");
        assert_eq!(
            try_at(&mut outbox, &[], 1_440, Accepted),
            ["late notice to AM: accepted, after 1440 tries"]
        );
    }

    #[test]
    fn a_receiver_that_fails_every_other_time_makes_few_records() {
        let open = [alert("a", Some(0))];
        let mut outbox = Outbox::default();
        let outcomes = [Accepted, Unreachable].into_iter().cycle();

        let counts =
            (1..1_440).zip(outcomes).map(|(minute, it)| try_at(&mut outbox, &open, minute, it).len());

        assert_eq!(counts.sum::<usize>(), MAX_RECORDS as usize);
        assert_eq!(try_at(&mut outbox, &[], 1_440, Accepted), ["all-clear to AM: accepted"]);
    }
}
