//! What people must have heard at the end of a run, judged from the script and the receivers alone.

use super::observers::Site;
use super::receivers::Message;
use super::script::{Disturbance, Fault, LASTING_SECONDS, MONITOR, Script};
use std::collections::{BTreeMap, BTreeSet};
use triage::Severity;

pub fn misses(script: &Script, site: &Site) -> Vec<String> {
    let mut misses = Vec::new();

    // Each fault is judged by the messages about it alone, so one that another has hidden counts as not told.
    for (index, fault) in script.faults.iter().enumerate() {
        let about = |messages: &[Message]| {
            Vec::from_iter(messages.iter().filter(|it| fault.is_named_by(&it.kind, &it.nodes)).cloned())
        };
        let chat = about(&site.webhook.messages);
        let alerts = about(&site.alertmanager.messages);
        let rules = about(&site.rules.messages);

        let is_monitor_upset = script.upsets.iter().any(|upset| upset.observer == MONITOR);
        let mut found = [
            (
                "webhook",
                [untold(fault, &chat), wrong_ends(fault, &chat), repeated_pages(script, &chat)].concat(),
            ),
            ("Alertmanager", [untold(fault, &alerts), wrong_ends(fault, &alerts)].concat()),
            ("rules", wrong_ends(fault, &rules)),
        ];
        if !is_monitor_upset {
            found[2].1.extend([untold(fault, &rules), repeated_alerts(&rules)].concat());
        }
        for (receiver, texts) in found {
            misses.extend(texts.into_iter().map(|text| format!("fault {index}, {receiver}: {text}")));
        }

        let ids = BTreeSet::from_iter(&site.ids[&index]);
        if ids.len() != 1 {
            misses.push(format!("fault {index} has the ids {ids:?}"));
        }
    }
    misses
}

/// The lasting stages of which nobody has heard by their end, at their severity.
fn untold(fault: &Fault, messages: &[Message]) -> Vec<String> {
    let mut misses = Vec::new();
    for stage in
        fault.stages.iter().filter(|stage| stage.seconds.end - stage.seconds.start >= LASTING_SECONDS)
    {
        let tells_of_it = |message: &Message| {
            let is_grave_enough = message.severity == Severity::Critical || !stage.is_critical;
            message.is_firing && is_grave_enough && message.second < stage.seconds.end
        };
        if !messages.iter().any(tells_of_it) {
            misses.push(format!("{stage:?} was not told in time"));
        }
    }
    misses
}

/// All-clears that came while the fault lasted, and alerts that never got one.
fn wrong_ends(fault: &Fault, messages: &[Message]) -> Vec<String> {
    let early = messages.iter().filter(|message| !message.is_firing && message.second < fault.end());
    let last_by_key = BTreeMap::from_iter(messages.iter().map(|message| (&message.key, message)));
    let unresolved = last_by_key.into_values().filter(|message| message.is_firing);

    let mut misses = Vec::from_iter(early.map(|message| format!("a false all-clear: {message:?}")));
    misses.extend(unresolved.map(|message| format!("no all-clear after {message:?}")));
    misses
}

/// A fault has one page with one all-clear. Each of its messages has a higher severity or another cause than the one before.
///
/// A daemon that is cut off can't know what the others send, so it may send their messages too, or open a second page. If it sends
/// after their all-clear, it owes one more.
fn repeated_pages(script: &Script, messages: &[Message]) -> Vec<String> {
    let is_informed = |message: &&Message| {
        let daemon = message.sender[1..].parse().unwrap();
        // Its check-in takes a second, and so does that of the others.
        let mut seconds = message.second.saturating_sub(2)..=message.second;
        seconds.all(|second| script.disturbance(daemon, second) != Some(Disturbance::CutOff))
    };
    let is_repeat = |pair: &&[&Message]| {
        let [earlier, later] = pair else { unreachable!() };
        let has_news = !later.is_firing || later.severity > earlier.severity || later.cause != earlier.cause;
        !earlier.is_firing || !has_news
    };

    let mut pages: BTreeMap<&String, Vec<&Message>> = BTreeMap::new();
    for message in messages {
        pages.entry(&message.key).or_default().push(message);
    }

    let mut repeats = Vec::from_iter(pages.values().map(|page| page[0]).filter(is_informed).skip(1));
    for page in pages.into_values() {
        let informed = Vec::from_iter(page.iter().copied().filter(is_informed));
        let repeated = informed.windows(2).filter(is_repeat).map(|pair| pair[1]);
        repeats.extend(repeated.filter(|message| !is_owed_all_clear(message, &page)));
    }
    repeats.into_iter().map(|message| format!("a repeat: {message:?}")).collect()
}

/// Whether the message is an all-clear whose sender has reopened the page since the all-clear before.
fn is_owed_all_clear(message: &Message, page: &[&Message]) -> bool {
    let earlier = || page.iter().take_while(|other| !std::ptr::eq(**other, message));
    let Some(all_clear) = earlier().filter(|other| !other.is_firing).last() else { return false };

    // Within one second, no daemon can tell which message came first.
    let reopens = |other: &&Message| {
        other.is_firing && other.sender == message.sender && other.second >= all_clear.second
    };
    !message.is_firing && earlier().any(reopens)
}

/// An alert begins only with a higher severity than all before it.
fn repeated_alerts(messages: &[Message]) -> Vec<String> {
    let begun = Vec::from_iter(messages.iter().filter(|message| message.is_firing));
    let repeats = begun.windows(2).filter(|pair| pair[1].severity <= pair[0].severity);
    repeats.map(|pair| format!("a repeat: {:?}", pair[1])).collect()
}
