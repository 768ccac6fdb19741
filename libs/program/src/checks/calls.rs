//! Checks that regular incoming calls keep arriving: Prometheus's scrapes, and Alertmanager's always-firing alert.
//!
//! The caller's interval is not configured here. It is learned from the gaps between the calls.
//!
//! - A call is *refused* if it gets an HTTP status of 300 or more.
//! - The *silence* is the time since the last accepted call.
//! - Calls are *regular* if their usual interval is known, and is at most five and a half minutes.
//! - Regular calls are *overdue* after a silence of one and a half intervals. For irregular calls, any silence counts.

use api::protection::{Answer, Check, Safeguard};
use jiff::Timestamp;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The longest interval at which calls count as regular. If calls are further apart, a silence does not fail the check.
const MAX_INTERVAL: Duration = Duration::from_secs(330);
/// How long a refusal is reported. A regular caller would have called again within this time.
const MAX_REFUSAL_AGE: Duration = MAX_INTERVAL;

/// The scrapes of this process's metrics.
pub static SCRAPES: Calls = Calls::new(
    Safeguard::Prometheus,
    // The usual intervals go up to a minute.
    Duration::from_secs(70),
    "Prometheus's scrapes",
    "Check that Prometheus runs, and what its page /targets says about this target.",
);

/// The calls of one kind that this process has received.
pub struct Calls {
    safeguard: Safeguard,
    /// A silence must last longer than this before it is reported.
    min_silence: Duration,
    /// What the calls are, as a plural noun.
    name: &'static str,
    /// What to do if none arrives.
    remedy: &'static str,
    history: Mutex<CallHistory>,
}

struct CallHistory {
    last: Option<LastCall>,
    /// The last three gaps between calls, the newest first.
    gaps: Vec<Duration>,
    /// The latest refusal, unless an accepted call has followed it.
    refusal: Option<Refusal>,
}

/// The last accepted call.
#[derive(Clone, Copy)]
struct LastCall {
    /// When the silence began. That is the time of the call, unless [`Calls::excuse`] has restarted the silence.
    silent_since: Instant,
    /// The time of the call by the wall clock, for display.
    at: Timestamp,
}

#[derive(Clone, Copy)]
struct Refusal {
    at: Instant,
    /// The HTTP status that the caller got.
    status: u16,
}

impl CallHistory {
    /// The usual time between calls, or `None` if the calls are not regular. It is the median gap, so that one outage
    /// does not distort it.
    fn interval(&self) -> Option<Duration> {
        if self.gaps.is_empty() {
            return None;
        }

        let mut gaps = self.gaps.clone();
        gaps.sort();
        // Of two gaps, this takes the shorter.
        let median = gaps[(gaps.len() - 1) / 2];
        (median <= MAX_INTERVAL).then_some(median)
    }
}

impl Calls {
    pub const fn new(
        safeguard: Safeguard,
        min_silence: Duration,
        name: &'static str,
        remedy: &'static str,
    ) -> Calls {
        Calls {
            safeguard,
            min_silence,
            name,
            remedy,
            history: Mutex::new(CallHistory { last: None, gaps: Vec::new(), refusal: None }),
        }
    }

    fn history(&self) -> MutexGuard<'_, CallHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that one of the regular calls was accepted.
    pub fn arrived(&self, now: Instant) {
        let mut history = self.history();
        let previous = history.last.replace(LastCall { silent_since: now, at: Timestamp::now() });
        if let Some(previous) = previous {
            history.gaps.insert(0, now - previous.silent_since);
            history.gaps.truncate(3);
        }
    }

    /// Notes the HTTP status that the caller got for any of its calls.
    pub fn answered(&self, status: u16, now: Instant) {
        self.history().refusal = (status >= 300).then_some(Refusal { at: now, status });
    }

    /// Restarts the silence. Call it while this host is cut off, because the caller is not to blame for those missed
    /// calls.
    pub fn excuse(&self, now: Instant) {
        let mut history = self.history();
        if let Some(last) = history.last.as_mut() {
            last.silent_since = now;
        }
    }

    /// Checks whether the calls reach the program `who`. `token` describes the token that it expects, if any.
    pub fn check(&self, who: &str, token: Option<&str>, now: Instant) -> Check {
        let history = self.history();
        let last = history.last;
        let refusal = history.refusal;
        let interval = history.interval();

        let name = self.name;
        let silence = last.map_or(Duration::MAX, |last| now - last.silent_since);
        let allowed_silence = interval.map_or(Duration::ZERO, |interval| interval * 3 / 2);
        let is_overdue = silence > allowed_silence;
        let check = |answer, evidence: String| Check {
            at: last.map(|last| last.at),
            ..self.safeguard.check(who, answer, evidence)
        };

        // Report a recent refusal only if the accepted calls are overdue too. With several callers, it is enough that
        // one gets through.
        if let Some(Refusal { at: refused_at, status }) = refusal
            && is_overdue
            && now - refused_at <= MAX_REFUSAL_AGE
        {
            let remedy = remedy_for_refusal(status, token);
            return check(Answer::No, format!("{who} refuses {name} with status {status}")).remedy(remedy);
        }

        if last.is_none() {
            check(Answer::NotSetUp, format!("{name} have not reached {who} since it started"))
                .remedy(self.remedy)
        } else if is_overdue && silence > self.min_silence {
            // Irregular calls may just be rare, so their silence proves nothing.
            let answer = if interval.is_some() { Answer::No } else { Answer::Unknown };
            check(answer, format!("{name} no longer reach {who}")).remedy(self.remedy)
        } else {
            check(Answer::Yes, format!("{name} reach {who}"))
        }
    }
}

/// What to do about calls that are refused with `status`. `token` describes the token that is expected, if any.
fn remedy_for_refusal(status: u16, token: Option<&str>) -> String {
    match (status, token) {
        (401, Some(token)) => format!("Put {token} into the caller's `credentials_file`."),
        (403, None) => "Add the name that the caller uses to `host_names`.".to_owned(),
        (403, Some(token)) => {
            format!("Add the name that the caller uses to `host_names`, and check that it sends {token}.")
        }
        _ => "Correct the URL in the caller's config.".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_broken_when_they_are_refused_or_lose_their_rhythm() {
        let (calls, start) =
            (Calls::new(Safeguard::Prometheus, Duration::from_secs(70), "scrapes", ""), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let said = |second| {
            let check = calls.check("n1", None, at(second));
            format!("{}: {}", check.answer.as_str(), check.evidence)
        };
        calls.answered(403, at(0));
        assert_eq!(said(1), "no: n1 refuses scrapes with status 403");
        assert_eq!(said(400), "not_set_up: scrapes have not reached n1 since it started");
        calls.arrived(at(400));
        assert_eq!(said(500), "unknown: scrapes no longer reach n1");
        calls.arrived(at(520));
        calls.answered(401, at(521));
        assert_eq!(said(690), "yes: scrapes reach n1");
        assert_eq!(said(900), "no: scrapes no longer reach n1");
        calls.excuse(at(900));
        assert_eq!(said(901), "yes: scrapes reach n1");
        [905, 910, 915, 1_200].into_iter().for_each(|second| calls.arrived(at(second)));
        assert_eq!(said(1_280), "no: scrapes no longer reach n1", "an outage is no rhythm");
    }
}
