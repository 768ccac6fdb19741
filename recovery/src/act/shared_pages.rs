//! PURE. The pages that other daemons have sent to this daemon's webhook.
//!
//! Each daemon lists in its check-ins the pages that it has sent, those that it *watches*, and those that were resolved
//! last. It watches another daemon's page if it knows the page's incident. So nobody repeats a page, and a page outlives
//! its sender: a watcher takes it into its own [`Outbox`], which updates and resolves it under the same id.
//!
//! Invariant: a daemon resolves a page only after its own ledger has had the incident, and has closed it.
//!
//! Without a node or a monitor to relay the check-ins, every watcher takes the page over, and messages may be repeated.
//! Once the daemons hear each other again, the one with the lowest id keeps it. A daemon that has sent after another's
//! all-clear sends one more.

use super::outbox::{Alert, Outbox};
use api::page::{Escalation, MAX_PAGES, SentPage};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use triage::FaultKind;
use triage::ledger::life::is_news;

/// How long the news about another daemon's page waits. In that time, all daemons hear which of them have seen it.
const RELAY_MS: u64 = 3_000;

/// The pages that each of the running daemons lists, by the daemon's id.
pub type Listings = BTreeMap<String, Vec<SentPage>>;

/// Whether both entries are about one page.
pub fn is_same_page(one: &SentPage, other: &SentPage) -> bool {
    one.id == other.id && one.opened_ms == other.opened_ms
}

/// Adds what another daemon has delivered. An escalation that is no news still has labels of its own, which must be resolved.
pub fn add_delivered(told: &mut Vec<Escalation>, delivered: &[Escalation]) {
    for escalation in delivered {
        if !told.contains(escalation) && told.len() < MAX_PAGES {
            told.push(escalation.clone());
        }
    }
}

/// The pages of a daemon that lists only their ids, because it or the relaying node is of release 0.4.0. Nothing is known
/// of what they say, so a daemon that takes one over sends it again.
pub fn pages_from_ids(daemon: &str, alert_ids: &BTreeMap<String, String>) -> Vec<SentPage> {
    let page = |(incident, id): (&String, &String)| SentPage {
        id: id.clone(),
        incident: incident.clone(),
        sender: daemon.to_owned(),
        ..SentPage::default()
    };
    alert_ids.iter().map(page).collect()
}

#[derive(Debug)]
struct Watched {
    page: SentPage,
    /// The page's incident, as this daemon saw it last.
    alert: Alert,
    /// When this daemon last sent on the page, before it handed the page over. Otherwise 0.
    sent_ms: u64,
    /// Since when this daemon has had news that the page lacks.
    news_since_ms: Option<u64>,
}

impl Watched {
    fn is_about(&self, alert: &Alert) -> bool {
        alert.has_had_id(&self.page.incident) || self.alert.incident.iter().any(|id| alert.has_had_id(id))
    }
}

#[derive(Debug, Default)]
pub struct SharedPages {
    watched: Vec<Watched>,
    /// The incidents that are unclosed here, and whose pages other daemons have ended.
    ended_elsewhere: BTreeSet<String>,
    /// The time of the last call of [`Self::note_news`].
    now_ms: u64,
}

impl SharedPages {
    /// The pages that this daemon watches.
    pub fn watched(&self) -> impl Iterator<Item = &SentPage> {
        self.watched.iter().map(|watched| &watched.page)
    }

    /// Takes in what the other daemons list. `unclosed` has the alerts of this daemon's ledger.
    pub fn merge(&mut self, own_id: &str, listings: &Listings, unclosed: &[Alert], outbox: &mut Outbox) {
        let listed = || listings.values().flatten();

        // A page may have had several all-clears, of which the last one counts.
        let mut all_clears = Vec::from_iter(listed().filter_map(|page| Some((page, page.resolved_ms?))));
        all_clears.sort_by_key(|(_, resolved_ms)| Reverse(*resolved_ms));
        for (page, resolved_ms) in all_clears {
            self.note_all_clear(page, resolved_ms, outbox);
        }

        for (daemon, pages) in listings {
            for page in pages.iter().filter(|page| page.sender == *daemon && !page.is_resolved()) {
                self.note_sender(own_id, page, unclosed, outbox);
            }
        }
        for page in listed().filter(|page| !page.is_resolved()) {
            outbox.note_additions(page);

            // A daemon that has just started learns of a silent sender's pages from those who watch them.
            let is_known = outbox.has_page(page) || self.watched().any(|watched| is_same_page(watched, page));
            if !is_known && page.sender != own_id && !listings.contains_key(&page.sender) {
                self.note_sender(own_id, page, unclosed, outbox);
            }
        }

        for watched in &mut self.watched {
            for page in listed().filter(|page| is_same_page(page, &watched.page)).collect::<Vec<_>>() {
                add_delivered(&mut watched.page.escalations, &page.escalations);
            }
            if let Some(alert) = unclosed.iter().find(|alert| watched.is_about(alert)) {
                watched.alert.follow(alert);
            }
        }
        self.forget_ended(listings, unclosed, outbox);
    }

    /// Takes in another daemon's all-clear for a page that this daemon has or watches.
    fn note_all_clear(&mut self, page: &SentPage, resolved_ms: u64, outbox: &mut Outbox) {
        // The daemon to which this one has handed the page does not know that it was reopened.
        let was_reopened =
            |watched: &mut Watched| is_same_page(&watched.page, page) && watched.sent_ms >= resolved_ms;
        self.take_over_if(was_reopened, outbox);

        if outbox.has_page(page) || self.watched().any(|watched| is_same_page(watched, page)) {
            outbox.note_all_clear(page, resolved_ms);
            self.ended_elsewhere.insert(page.incident.clone());
        }
    }

    /// Notes that another daemon answers for the page.
    fn note_sender(&mut self, own_id: &str, page: &SentPage, unclosed: &[Alert], outbox: &mut Outbox) {
        if let Some(watched) = self.watched.iter_mut().find(|watched| is_same_page(&watched.page, page)) {
            watched.page.sender.clone_from(&page.sender);
            watched.page.incident.clone_from(&page.incident);
            watched.page.cause.clone_from(&page.cause);
            return;
        }

        let mut page = page.clone();
        let known = if !outbox.has_page(&page) {
            unclosed.iter().find(|alert| alert.has_had_id(&page.incident)).map(|alert| (alert.clone(), 0))
        } else if page.sender.as_str() < own_id {
            outbox
                .give_up_page(&page)
                .inspect(|(own, _)| add_delivered(&mut page.escalations, &own.escalations))
        } else {
            None
        };
        self.watched.extend(known.map(|(alert, sent_ms)| Watched {
            page,
            alert,
            sent_ms,
            news_since_ms: None,
        }));
    }

    /// Stops watching the pages that were resolved, or that their running sender no longer lists.
    fn forget_ended(&mut self, listings: &Listings, unclosed: &[Alert], outbox: &Outbox) {
        let has_ended = |watched: &mut Watched| {
            let is_listed =
                |pages: &Vec<SentPage>| pages.iter().any(|page| is_same_page(page, &watched.page));
            outbox.knows_resolved(&watched.page)
                || listings.get(&watched.page.sender).is_some_and(|pages| !is_listed(pages))
        };
        let ended = self.watched.extract_if(.., has_ended);
        self.ended_elsewhere.extend(ended.filter_map(|watched| watched.alert.incident));
        self.ended_elsewhere.retain(|id| unclosed.iter().any(|alert| alert.has_had_id(id)));
    }

    /// Stops watching the pages of incidents that have closed here, although their sender `still_sees` them. This daemon
    /// can't tell when those end.
    pub fn forget_unseen(&mut self, unclosed: &[Alert], still_sees: impl Fn(&SentPage) -> bool) {
        self.watched.retain(|watched| {
            unclosed.iter().any(|alert| watched.is_about(alert)) || !still_sees(&watched.page)
        });
    }

    /// Takes over the pages whose senders are silent, unless a daemon in `ahead` watches them too.
    pub fn take_over_orphans(
        &mut self,
        listings: &Listings,
        ahead: &[&String],
        unclosed: &[Alert],
        outbox: &mut Outbox,
    ) {
        let is_own_turn = |watched: &mut Watched| {
            let mut pages_ahead = ahead.iter().filter_map(|daemon| listings.get(*daemon)).flatten();
            !listings.contains_key(&watched.page.sender)
                && !pages_ahead.any(|page| is_same_page(page, &watched.page))
        };

        for watched in self.watched.extract_if(.., is_own_turn) {
            // A fault in the setup may be known only from the silent daemon's reports. Its absence then proves nothing.
            let is_hearsay = watched.alert.kind == FaultKind::BadReport.as_str()
                && !unclosed.iter().any(|alert| watched.is_about(alert) && alert.asks_since_ms.is_some());
            if !is_hearsay {
                outbox.take_page(&watched.page, watched.alert, watched.sent_ms);
            }
        }
    }

    /// Notes which of the watched pages lack news from the `unclosed` alerts.
    pub fn note_news(&mut self, unclosed: &[Alert], now_ms: u64) {
        self.now_ms = now_ms;
        for watched in &mut self.watched {
            let has_news = unclosed.iter().any(|alert| {
                watched.is_about(alert)
                    && alert.is_due()
                    && is_news(&alert.escalation(), &watched.page.escalations)
            });
            watched.news_since_ms = has_news.then(|| watched.news_since_ms.unwrap_or(now_ms));
        }
    }

    /// Takes over the page about this alert's incident, so that news of it goes out under the page's id.
    pub fn take_over_for(&mut self, alert: &Alert, outbox: &mut Outbox) {
        self.take_over_if(|watched| watched.is_about(alert), outbox);
    }

    fn take_over_if(&mut self, is_chosen: impl FnMut(&mut Watched) -> bool, outbox: &mut Outbox) {
        for watched in self.watched.extract_if(.., is_chosen) {
            outbox.take_page(&watched.page, watched.alert, watched.sent_ms);
        }
    }

    /// Whether the webhook has heard from other daemons all that the alert has to say, or may be about to.
    pub fn cover(&self, alert: &Alert) -> bool {
        let pages = self.watched.iter().filter(|watched| watched.is_about(alert));
        let told = Vec::from_iter(pages.clone().flat_map(|watched| watched.page.escalations.clone()));
        let mut news_times = pages.filter_map(|watched| watched.news_since_ms);
        let is_too_fresh = news_times.any(|since_ms| self.now_ms.abs_diff(since_ms) < RELAY_MS);

        // Another daemon may have cooled sooner than this one. Only a new sign of the fault is news after its all-clear.
        let has_all_clear = self.ended_elsewhere.iter().any(|id| alert.has_had_id(id));
        !is_news(&alert.escalation(), &told) || is_too_fresh || (has_all_clear && alert.is_remembered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::act::outbox::Audience;
    use crate::act::outbox::tests::alert;
    use crate::act::sender::Turn;

    #[test]
    fn a_page_is_not_resolved_by_a_daemon_that_has_lost_sight_of_what_its_sender_saw() {
        let alert_ids = BTreeMap::from([("incident".to_owned(), "page".to_owned())]);
        let listings = Listings::from([("sender".to_owned(), pages_from_ids("sender", &alert_ids))]);
        let mut pages = SharedPages::default();
        let mut outbox = Outbox::default();
        pages.merge("watcher", &listings, &[alert("incident", Some(0))], &mut outbox);

        pages.forget_unseen(&[], |_| true);
        pages.take_over_orphans(&Listings::new(), &[], &[], &mut outbox);

        assert_eq!(outbox.alerts().count(), 0);
    }

    /// The outbox of `d3`, which has sent a page at the time 2,000, and that page.
    fn sent_page() -> (Outbox, SentPage) {
        let mut outbox = Outbox::default();
        outbox.update(&[alert("a", Some(0))], Audience::People, |_| Turn::Own, 2_000);
        outbox.delivered();
        let page = outbox.open_pages("d3").next().unwrap();
        (outbox, page)
    }

    fn resolved_by_d2(page: &SentPage, resolved_ms: u64) -> Listings {
        Listings::from([("d2".to_owned(), vec![SentPage { resolved_ms: Some(resolved_ms), ..page.clone() }])])
    }

    #[test]
    fn a_fault_that_shows_after_anothers_all_clear_is_sent_again_whatever_the_clocks_say() {
        for resolved_ms in [1_000, 3_000] {
            let unclosed = [alert("a", Some(0))];
            let (mut outbox, page) = sent_page();

            SharedPages::default().merge("d3", &resolved_by_d2(&page, resolved_ms), &unclosed, &mut outbox);
            let changes = outbox.update(&unclosed, Audience::People, |_| Turn::Own, 4_000);

            assert_eq!((changes.began.len(), changes.ended.len()), (1, 0), "resolved at {resolved_ms}");
        }
    }

    #[test]
    fn a_reopened_page_outlives_its_sender() {
        let unclosed = [alert("a", Some(0))];
        let (mut of_d3, page) = sent_page();
        let mut listings = resolved_by_d2(&page, 1_000);
        SharedPages::default().merge("d3", &listings, &unclosed, &mut of_d3);
        listings.insert("d3".into(), of_d3.open_pages("d3").collect());

        let mut pages = SharedPages::default();
        let mut outbox = Outbox::default();
        outbox.note_resolved(&page, 1_000);
        pages.merge("d1", &listings, &unclosed, &mut outbox);
        pages.take_over_orphans(&Listings::new(), &[], &unclosed, &mut outbox);

        assert_eq!(outbox.update(&[], Audience::People, |_| Turn::Own, 4_000).ended.len(), 1);
    }

    #[test]
    fn a_page_that_was_handed_over_gets_an_all_clear_after_its_last_message() {
        for (resolved_ms, all_clears) in [(1_000, 1), (3_000, 0)] {
            let (mut outbox, page) = sent_page();
            let mut pages = SharedPages::default();
            let of_d1 = SentPage { sender: "d1".into(), ..page.clone() };
            let mut listings = Listings::from([("d1".to_owned(), vec![of_d1])]);
            pages.merge("d3", &listings, &[], &mut outbox);
            assert!(!outbox.has_page(&page), "the lower id keeps the page");

            listings.extend(resolved_by_d2(&page, resolved_ms));
            pages.merge("d3", &listings, &[], &mut outbox);
            let changes = outbox.update(&[], Audience::People, |_| Turn::Own, 4_000);

            assert_eq!(changes.ended.len(), all_clears, "resolved at {resolved_ms}");
        }
    }

    #[test]
    fn the_page_of_a_daemon_of_release_0_4_0_is_resolved_after_that_daemon_has_died() {
        let unclosed = [alert("incident", Some(0))];
        let alert_ids = BTreeMap::from([("incident".to_owned(), "page".to_owned())]);
        let listings = Listings::from([("old".to_owned(), pages_from_ids("old", &alert_ids))]);
        let mut pages = SharedPages::default();
        let mut outbox = Outbox::default();

        pages.merge("new", &listings, &unclosed, &mut outbox);
        pages.take_over_orphans(&listings, &[], &unclosed, &mut outbox);
        assert_eq!(outbox.alerts().count(), 0, "its sender still runs");

        pages.take_over_orphans(&Listings::new(), &[], &unclosed, &mut outbox);
        let changes = outbox.update(&[], Audience::People, |_| Turn::Own, 1_000);
        assert_eq!(Vec::from_iter(changes.ended.iter().map(|alert| &alert.id)), ["page"]);
    }
}
