//! PURE. The range of time that a reader chooses for a page.

use crate::pages::format::query;
use jiff::{SignedDuration, Timestamp};
use web::charts::RangePicker;
use web::listings::Choice;

/// The stretch of time that a page's charts and lists cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// Its name in URLs, such as `15m`. Empty for a range with a fixed start and end.
    pub name: &'static str,
    seconds: i64,
    /// Its end; none if that is now.
    until: Option<Timestamp>,
}

/// The ranges that a reader can pick by name. Each ends now.
const RANGES: [Range; 7] = [
    Range { name: "5m", seconds: 300, until: None },
    Range { name: "15m", seconds: 900, until: None },
    Range { name: "1h", seconds: 3_600, until: None },
    Range { name: "6h", seconds: 6 * 3_600, until: None },
    Range { name: "24h", seconds: 86_400, until: None },
    Range { name: "7d", seconds: 7 * 86_400, until: None },
    Range { name: "30d", seconds: 30 * 86_400, until: None },
];

impl Default for Range {
    fn default() -> Self {
        RANGES[1]
    }
}

impl Range {
    /// The last 24 hours.
    pub const DAY: Range = RANGES[4];

    /// The range with this name. An empty name gives the default range.
    pub fn named(name: &str) -> Option<Range> {
        match name {
            "" => Some(Range::default()),
            name => RANGES.into_iter().find(|range| range.name == name),
        }
    }

    /// The range between `from` and `to`, both clamped to the years 1970 to 2100.
    pub fn between(from: Timestamp, to: Timestamp) -> Range {
        let [from, to] =
            [from, to].map(|at| at.clamp(Timestamp::UNIX_EPOCH, Timestamp::constant(4_102_444_800, 0)));
        Range {
            name: "",
            seconds: (to.duration_since(from).as_secs_f64().ceil() as i64).max(1),
            until: Some(to),
        }
    }

    pub fn end(self, now: Timestamp) -> Timestamp {
        self.until.unwrap_or(now)
    }

    /// How long it is.
    pub fn duration(self) -> SignedDuration {
        SignedDuration::from_secs(self.seconds)
    }

    /// Its length in seconds.
    pub fn seconds(self) -> u64 {
        self.seconds.unsigned_abs()
    }

    pub fn start(self, now: Timestamp) -> Timestamp {
        self.end(now) - self.duration()
    }

    /// Whether it reaches up to now, and so moves on.
    pub fn is_live(self) -> bool {
        self.until.is_none()
    }

    /// The range as query parameters.
    pub fn fields(self) -> [(&'static str, String); 3] {
        let (from, to) = self.window();
        [("range", self.name.to_owned()), ("from", from), ("to", to)]
    }

    /// The start and the end, formatted for a form's fields. Both are empty if the range reaches up to now.
    pub fn window(self) -> (String, String) {
        let field = |at: Timestamp| at.strftime("%Y-%m-%dT%H:%M:%S").to_string();
        self.until.map(|end| (field(end - self.duration()), field(end))).unwrap_or_default()
    }

    /// The address of a page for this range.
    pub fn href(self, path: &str) -> String {
        format!("{path}{}", query(&self.fields().each_ref().map(|(name, value)| (*name, value.as_str()))))
    }

    /// The links and the form that choose another range for the page at `path`.
    pub fn picker(self, path: &str) -> RangePicker {
        let choice = |choice: Range| Choice {
            name: choice.name.to_owned(),
            count: String::new(),
            href: choice.href(path),
            chosen: choice == self,
        };
        RangePicker { ranges: RANGES.map(choice).into(), window: self.window(), kept_fields: Vec::new() }
    }
}
