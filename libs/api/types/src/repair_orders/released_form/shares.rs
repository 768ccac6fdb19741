//! PURE. The syntax of the text in which releases up to 0.3.0 keep pauses.
//!
//! Each operator's part of the text is a *share*. This text has two:
//!
//! ```text
//! ordered by ann: new disk (until 2026-01-05 10:00:00 UTC); and by bob: upgrade
//! ```
//!
//! Invariant: the last share lasts longest. Released programs take its end for that of the whole pause.

use crate::name::{MAX_NODE_ID_BYTES, MAX_REASON_CHARS, one_line};
use crate::repair_orders::{Pause, PauseSource, end_or_never};
use crate::service::MAX_NOTE_CHARS;
use jiff::{Timestamp, civil::DateTime, tz::Offset};

/// Begins the pause of all nodes if its first share has a name.
const NAME_PREFIX: &str = "ordered by ";
const NAME_END: &str = ": ";
const SEPARATOR: &str = "; and by ";
const UNTIL: &str = " (until ";
const END_FORMAT: &str = "%Y-%m-%d %H:%M:%S UTC)";
const MAX_NAME_CHARS: usize = 64;
/// The minimum length to which a reason is shortened to make room for other shares.
const MIN_REASON_CHARS: usize = 12;
/// The room that a released daemon needs to add a share with the longest name, the shortest reason and an end.
const SHARE_CHARS: usize = 120;

/// One operator's part of a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Share {
    /// The operator's name, if the text has it.
    pub by: Option<String>,
    pub why: String,
    pub until: Option<Timestamp>,
}

/// Shortens an operator's name, and removes the separators that would confuse [`Scope::read`].
pub(super) fn name(by: &str) -> String {
    one_line(by, MAX_NAME_CHARS).replace(NAME_END, ":").replace(';', ",")
}

impl Share {
    /// The share for a pause, with its reason at full length.
    pub fn of(pause: &Pause) -> Share {
        let why = match pause.source {
            PauseSource::Order => unambiguous_reason(&pause.why),
            PauseSource::Translated | PauseSource::Summary => pause.why.clone(),
        };
        Share { by: pause.by.as_deref().map(name), why, until: pause.until }
    }

    /// Whether this share of a text was written for `full`. It may have lost its name, and the end of its reason.
    pub fn stands_for(&self, full: &Share) -> bool {
        if self.until != full.until || (self.by.is_some() && self.by != full.by) {
            return false;
        }

        let written = without_name_end(&self.why);
        let original = without_name_end(&full.why);
        let shortened = written.strip_suffix('…').map(|start| start.trim_end_matches([':', ',', ' ']));
        written == original || shortened.is_some_and(|start| original.starts_with(start))
    }
}

/// Rewords a reason that no name precedes, so that its beginning is not taken for a name.
fn without_name_end(why: &str) -> String {
    why.replace(NAME_END, ", ")
}

/// Rewords an operator's reason, so that [`Scope::read`] takes no part of it for another share, a name or an end.
fn unambiguous_reason(why: &str) -> String {
    // "; and by" would begin another share.
    let mut why = one_line(why, MAX_REASON_CHARS).replace(SEPARATOR.trim_end(), ", and by");

    // "ordered by" at the start would introduce a name, but "Ordered by" does not.
    if why.starts_with(NAME_PREFIX.trim_end()) {
        why.replace_range(..1, "O");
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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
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

    /// The room that is left for an operator at a released daemon. The text of a node is too short to spare any.
    pub fn spare_chars(self) -> usize {
        match self {
            Scope::All => SHARE_CHARS,
            Scope::Node => 0,
        }
    }

    /// Parses a text. Any text yields at least one share.
    pub fn read(self, text: &str) -> Vec<Share> {
        let share = |(index, part): (usize, &str)| {
            let (body, until) = match split_end(part) {
                Some((body, until)) => (body, Some(until)),
                None => (part, None),
            };

            // A named share reads `NAME: REASON`. The first one also has the scope's prefix.
            let named = if index == 0 { body.strip_prefix(self.prefix()) } else { Some(body) };
            match named.and_then(|named| named.split_once(NAME_END)) {
                Some((by, why)) => Share { by: Some(by.to_owned()), why: why.to_owned(), until },
                None => Share { by: None, why: body.to_owned(), until },
            }
        };
        text.split(SEPARATOR).enumerate().map(share).collect()
    }

    /// Whether the shares leave `spare_chars` of the text free, once their reasons are as short as they may be.
    pub fn fits(self, shares: &[Share], spare_chars: usize) -> bool {
        self.join(shares, MIN_REASON_CHARS).chars().count() + spare_chars <= self.max_chars()
    }

    /// Writes the shares as a text that [`Scope::read`] parses. It shortens the reasons as little as possible, so that a
    /// node relays the whole text.
    pub fn write(self, mut shares: Vec<Share>) -> String {
        shares.sort_by_key(|share| (end_or_never(share.until), share.by.is_some()));

        let lengths = Vec::from_iter(MIN_REASON_CHARS + 1..=self.max_chars());
        let fitting_count =
            lengths.partition_point(|chars| self.join(&shares, *chars).chars().count() <= self.max_chars());
        self.join(&shares, MIN_REASON_CHARS + fitting_count)
    }

    /// Joins the shares in their order, with at most `reason_chars` of each reason.
    fn join(self, shares: &[Share], reason_chars: usize) -> String {
        let part = |(index, share): (usize, &Share)| {
            let why = one_line(&share.why, reason_chars);
            let body = match &share.by {
                Some(by) if index == 0 => format!("{}{by}{NAME_END}{why}", self.prefix()),
                Some(by) => format!("{by}{NAME_END}{why}"),
                None if index == 0 && self == Scope::All => why,
                None => without_name_end(&why),
            };
            match share.until {
                Some(until) => format!("{body}{UNTIL}{}", until.strftime(END_FORMAT)),
                None => body,
            }
        };
        Vec::from_iter(shares.iter().enumerate().map(part)).join(SEPARATOR)
    }
}
