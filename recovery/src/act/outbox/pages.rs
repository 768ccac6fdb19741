//! PURE. The outbox's accepted alerts as the pages that daemons share (see [`crate::act::shared_pages`]).

use super::{Alert, Item, Outbox, is_narrower};
use crate::act::shared_pages::{add_delivered, is_same_page};
use api::page::SentPage;
use triage::Cause;

/// How many resolved pages are listed. A sender that returns learns from them that its page has had its all-clear.
const MAX_RESOLVED: usize = 16;

impl Item {
    /// The item's page, if the receiver has accepted it and it is about an incident.
    pub(super) fn page(&self, sender: &str) -> Option<SentPage> {
        let accepted = self.accepted.as_ref()?;
        Some(SentPage {
            id: self.latest.id.clone(),
            opened_ms: self.opened_ms,
            incident: self.latest.incident.clone()?,
            sender: sender.to_owned(),
            escalations: accepted.escalations.clone(),
            cause: accepted.cause.map(|cause| cause.as_str().to_owned()).unwrap_or_default(),
            resolved_ms: None,
        })
    }

    fn is_page(&self, page: &SentPage) -> bool {
        self.accepted.is_some() && self.latest.id == page.id && self.opened_ms == page.opened_ms
    }
}

impl Outbox {
    /// The open pages for which this daemon answers. `own_id` is its id.
    pub fn open_pages(&self, own_id: &str) -> impl Iterator<Item = SentPage> {
        self.items.iter().filter_map(move |item| item.page(own_id))
    }

    pub fn resolved_pages(&self) -> &[SentPage] {
        &self.resolved
    }

    pub fn has_page(&self, page: &SentPage) -> bool {
        self.items.iter().any(|item| item.is_page(page))
    }

    pub fn knows_resolved(&self, page: &SentPage) -> bool {
        self.resolved.iter().any(|resolved| is_same_page(resolved, page))
    }

    pub fn note_resolved(&mut self, page: &SentPage, resolved_ms: u64) {
        // A page of release 0.4.0 has no time, so its entry would also end every later page with its id.
        if page.opened_ms != 0 && !self.knows_resolved(page) {
            let resolved_ms = Some(resolved_ms);
            self.resolved.push(SentPage { escalations: Vec::new(), resolved_ms, ..page.clone() });
            self.resolved.drain(..self.resolved.len().saturating_sub(MAX_RESOLVED));
        }
    }

    /// Takes in another daemon's all-clear, which ends this outbox's page.
    ///
    /// If this daemon has sent on the page since, the receiver may have it open or closed. So the page stays until its own
    /// all-clear, and is sent again if the fault shows before that.
    pub fn note_all_clear(&mut self, page: &SentPage, resolved_ms: u64) {
        self.items.retain(|item| !item.is_page(page) || item.sent_ms >= resolved_ms);
        for item in self.items.iter_mut().filter(|item| item.is_page(page)) {
            // As a new page, it is watched by the other daemons again.
            item.opened_ms = item.sent_ms.max(item.opened_ms.saturating_add(1));
            item.must_start_over = true;
        }
        self.note_resolved(page, resolved_ms);
    }

    /// Notes what other daemons have added to a page of this outbox.
    pub fn note_additions(&mut self, page: &SentPage) {
        for item in self.items.iter_mut().filter(|item| item.is_page(page)) {
            for alert in item.accepted.iter_mut().chain([&mut item.latest]) {
                let mut escalations = alert.escalations.clone();
                add_delivered(&mut escalations, &page.escalations);
                *alert = alert.told_as(&page.id, escalations);
            }

            let cause = Cause::parse(&page.cause);
            if let Some(accepted) = item.accepted.as_mut().filter(|it| is_narrower(cause, it.cause)) {
                accepted.cause = cause;
            }
        }
    }

    /// Answers for another daemon's page from now on. `alert` is the page's incident as this daemon sees it, and
    /// `sent_ms` is when this daemon last sent on the page, or 0.
    pub fn take_page(&mut self, page: &SentPage, alert: Alert, sent_ms: u64) {
        let latest = alert.told_as(&page.id, page.escalations.clone());
        let accepted = Alert { cause: Cause::parse(&page.cause).or(latest.cause), ..latest.clone() };
        self.items.retain(|item| item.accepted.is_some() || item.latest.incident != latest.incident);
        self.items.push(Item { sent_ms, ..Item::new(latest, Some(accepted), page.opened_ms) });
    }

    /// Stops answering for the page, and returns its accepted alert, and when this daemon last sent on it.
    pub fn give_up_page(&mut self, page: &SentPage) -> Option<(Alert, u64)> {
        let index = self.items.iter().position(|item| item.is_page(page))?;
        let item = self.items.remove(index);
        Some((Alert { incident: item.latest.incident, ..item.accepted? }, item.sent_ms))
    }
}
