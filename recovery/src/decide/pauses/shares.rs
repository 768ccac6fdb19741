//! PURE. The text of a pause: who shares it, why, and until when.
//!
//! Nodes of every version relay a pause as one text of limited length, and programs show that text unchanged. So the
//! text is written for people, and the daemons parse it. Each operator's part of the text is a *share*. This text has two:
//!
//! ```text
//! ordered by ann: new disk (until 2026-01-05 10:00:00 UTC); and by bob: upgrade
//! ```
//!
//! Invariant: the last share lasts longest. Its end is that of the whole pause, which nodes up to 0.2.0 read from
//! the text.

use api::name::{MAX_NODE_ID_BYTES, MAX_REASON_CHARS, one_line};
use api::service::MAX_NOTE_CHARS;
use jiff::{RoundMode, Timestamp, TimestampRound, Unit, civil::DateTime, tz::Offset};

/// Begins the pause of all nodes if its first share has a name.
const NAME_PREFIX: &str = "ordered by ";
const SEPARATOR: &str = "; and by ";
const UNTIL: &str = " (until ";
const END_FORMAT: &str = "%Y-%m-%d %H:%M:%S UTC)";
const MAX_NAME_CHARS: usize = 64;
/// The minimum length to which a reason is shortened to make room for other shares.
const MIN_REASON_CHARS: usize = 12;

/// One operator's part in a pause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// The operator's name. `None` if only the daemon that took the order knows it.
    pub by: Option<String>,
    pub why: String,
    pub until: Option<Timestamp>,
}

/// Shortens an operator's name, and removes the separators that would confuse [`Scope::read`].
pub fn name(by: &str) -> String {
    one_line(by, MAX_NAME_CHARS).replace(": ", ":").replace(';', ",")
}

impl Share {
    /// Creates a share that [`Scope::read`] can parse back from its text. The end is rounded up to a whole second,
    /// because the text has no fractions.
    pub fn new(by: &str, why: &str, until: Option<Timestamp>) -> Share {
        let round_up = TimestampRound::new().smallest(Unit::Second).mode(RoundMode::Ceil);
        let until = until.and_then(|until| until.round(round_up).ok());
        Share { by: Some(name(by)), why: unambiguous_reason(why), until }
    }

    pub fn is_over(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Whether the two shares may come from the same order. Their names decide. If one has no name, which happens when
    /// it is the only share of a pause, their reasons decide.
    pub fn is_like(&self, other: &Share) -> bool {
        match (&self.by, &other.by) {
            (Some(by), Some(other_by)) => by == other_by,
            _ => self.why == other.why,
        }
    }

    /// Whether this share ends no earlier than `other`. A share without an end lasts for ever.
    pub fn outlasts(&self, other: &Share) -> bool {
        match (self.until, other.until) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(end), Some(other_end)) => end >= other_end,
        }
    }

    /// The reason, with the end if it has one.
    pub fn reason(&self) -> String {
        let end = self.until.map(|until| format!("{UNTIL}{}", until.strftime(END_FORMAT)));
        format!("{}{}", self.why, end.unwrap_or_default())
    }
}

/// Writes the words that follow "paused" or "the pause" in a message, such as ` by ann: new disk`.
impl std::fmt::Display for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(by) = &self.by {
            write!(f, " by {by}")?;
        }
        write!(f, ": {}", self.reason())
    }
}

/// Rewords an operator's reason, so that [`Scope::read`] takes no part of it for another share, a name or an end.
fn unambiguous_reason(why: &str) -> String {
    // "; and by" would begin another share.
    let mut why = one_line(why, MAX_REASON_CHARS).replace(SEPARATOR.trim_end(), ", and by");

    // "ordered by" at the start would introduce a name, but "Ordered by" does not.
    if why.starts_with(NAME_PREFIX.trim_end()) {
        why = program::capital(&why);
    }

    if why.is_empty() {
        // The text would end in the space of "NAME: ". A node trims that space, and the name would then not be found.
        why.push('-');
    } else if split_end(&format!(" {why}")).is_some() {
        // The reason ends in "(until TIME)", which a full stop keeps from being read as the share's end. The test above
        // includes the space that precedes the reason in "NAME: REASON".
        why.push('.');
    }
    why
}

/// Splits a trailing ` (until ...)` off the text, and returns the rest with that time.
fn split_end(text: &str) -> Option<(&str, Timestamp)> {
    let (why, end) = text.rsplit_once(UNTIL)?;
    Some((why, Offset::UTC.to_timestamp(DateTime::strptime(END_FORMAT, end).ok()?).ok()?))
}

/// What is paused, which decides the field that the text travels in.
#[derive(Debug, Clone, Copy)]
pub enum Scope {
    /// All nodes are paused. The text is stored in the field `why` of the pause.
    All,
    /// One node is paused. The text is stored in the field `by` of a take-over.
    Node,
}

impl Scope {
    fn prefix(self) -> &'static str {
        match self {
            Scope::All => NAME_PREFIX,
            Scope::Node => "",
        }
    }

    fn max_chars(self) -> usize {
        match self {
            Scope::All => MAX_NOTE_CHARS,
            Scope::Node => MAX_NODE_ID_BYTES,
        }
    }

    /// Parses the text of a pause. Any text yields at least one share.
    pub fn read(self, text: &str) -> Vec<Share> {
        let share = |(index, part): (usize, &str)| {
            let (body, until) = match split_end(part) {
                Some((body, until)) => (body, Some(until)),
                None => (part, None),
            };

            // A named share reads `NAME: REASON`. The first one also has the scope's prefix.
            let named = if index == 0 { body.strip_prefix(self.prefix()) } else { Some(body) };
            match named.and_then(|named| named.split_once(": ")) {
                Some((by, why)) => Share { by: Some(by.to_owned()), why: why.to_owned(), until },
                None => Share { by: None, why: body.to_owned(), until },
            }
        };
        text.split(SEPARATOR).enumerate().map(share).collect()
    }

    /// Writes the shares as the text of a pause, which [`Scope::read`] parses.
    pub fn write(self, shares: &[Share]) -> String {
        let part = |(index, share): (usize, &Share)| match &share.by {
            Some(by) => format!("{}{by}: {}", if index == 0 { self.prefix() } else { "" }, share.reason()),
            None => share.reason(),
        };
        shares.iter().enumerate().map(part).collect::<Vec<_>>().join(SEPARATOR)
    }

    /// Shortens the reasons as little as possible, so that a node relays the whole text. Returns `None` if even the
    /// shortest reasons are too long. A single share always fits.
    pub fn shorten_to_fit(self, shares: &[Share]) -> Option<Vec<Share>> {
        let shortened_to = |chars| {
            Vec::from_iter(shares.iter().map(|one| Share { why: one_line(&one.why, chars), ..one.clone() }))
        };
        // Begin with the longest possible reason, which includes the full stop that `unambiguous_reason` may add.
        let longest_chars = MAX_REASON_CHARS + 1;
        let mut candidates = (MIN_REASON_CHARS..=longest_chars).rev().map(shortened_to);
        candidates.find(|candidate| self.write(candidate).chars().count() <= self.max_chars())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const TEXT: &str = r"(ordered by|; and by|:|;| | |é|disk|\(until 2030-01-01 00:00:00 UTC\)){0,12}";

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 128, ..Default::default() })]

        #[test]
        fn a_relayed_text_is_read_as_it_was_written(
            orders in prop::collection::vec((TEXT, TEXT, prop::option::of(0..1_i64 << 42)), 1..4),
        ) {
            let share = |(by, why, ms): &(String, String, Option<i64>)| {
                Share::new(&format!("a{by}"), why, ms.map(|ms| Timestamp::from_millisecond(ms).unwrap()))
            };
            for (scope, is_named) in [(Scope::All, false), (Scope::All, true), (Scope::Node, true)] {
                let mut shares: Vec<Share> = orders.iter().map(share).collect();
                shares[0].by.take_if(|_| !is_named);
                let shares = scope.shorten_to_fit(&shares).or_else(|| scope.shorten_to_fit(&shares[..1])).unwrap();
                prop_assert_eq!(scope.read(&one_line(&scope.write(&shares), scope.max_chars())), shares);
            }
        }
    }
}
