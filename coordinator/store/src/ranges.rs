//! PURE. A set of task numbers, kept as ranges.

use serde::{Deserialize, Serialize};

/// Sorted, inclusive ranges that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64)>")]
pub struct Ranges(Vec<(u64, u64)>);

impl From<Vec<(u64, u64)>> for Ranges {
    fn from(mut ranges: Vec<(u64, u64)>) -> Ranges {
        ranges.retain(|(first, last)| first <= last);
        ranges.sort();

        // Merge each range into the one before it if the two overlap or touch.
        ranges.dedup_by(|(next_first, next_last), (_, kept_last)| {
            let touches = *next_first <= kept_last.saturating_add(1);
            if touches {
                *kept_last = (*kept_last).max(*next_last);
            }
            touches
        });
        Ranges(ranges)
    }
}

impl FromIterator<u64> for Ranges {
    fn from_iter<I: IntoIterator<Item = u64>>(numbers: I) -> Ranges {
        numbers.into_iter().map(|number| (number, number)).collect::<Vec<_>>().into()
    }
}

impl Ranges {
    /// The numbers from `first` to `last`.
    pub fn between(first: u64, last: u64) -> Ranges {
        vec![(first, last)].into()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How many numbers it has.
    pub fn count(&self) -> u64 {
        self.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// The first and last number of each range.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().copied()
    }

    pub fn union(&self, other: &Ranges) -> Ranges {
        self.iter().chain(other.iter()).collect::<Vec<_>>().into()
    }

    pub fn intersection(&self, other: &Ranges) -> Ranges {
        self.without(&self.without(other))
    }

    /// The numbers of `self` that are not in `other`. Each range of `other` cuts a *hole* into the ranges of `self`.
    pub fn without(&self, other: &Ranges) -> Ranges {
        let mut remaining = Vec::new();
        for (first, last) in self.iter() {
            let earlier_holes = other.0.partition_point(|(_, hole_last)| *hole_last < first);
            let holes = other.0[earlier_holes..].iter().take_while(|(hole_first, _)| *hole_first <= last);

            // `next` is the first number that no hole has covered yet, or `None` once a hole ends at `u64::MAX`.
            let mut next = Some(first);
            for (hole_first, hole_last) in holes {
                if let Some(start) = next
                    && let Some(before_hole) = hole_first.checked_sub(1)
                {
                    remaining.push((start, before_hole));
                }
                next = hole_last.checked_add(1);
            }
            if let Some(start) = next {
                remaining.push((start, last));
            }
        }

        // The conversion drops the ranges that came out empty.
        remaining.into()
    }
}

/// The first few ranges, as in `3 to 7, 9, 12 and others`.
impl std::fmt::Display for Ranges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const SHOWN: usize = 3;
        let words =
            |(first, last)| if first == last { format!("{first}") } else { format!("{first} to {last}") };
        write!(f, "{}", self.iter().take(SHOWN).map(words).collect::<Vec<_>>().join(", "))?;
        if self.0.len() > SHOWN {
            write!(f, " and others")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pair_of_small_sets_behaves_like_its_bits() {
        let set = |bits: u64| (0..7).filter(|at| bits >> at & 1 == 1).collect::<Ranges>();
        for (a, b) in (0..128).flat_map(|a| (0..128).map(move |b| (a, b))) {
            assert_eq!(set(a).union(&set(b)), set(a | b));
            assert_eq!(set(a).without(&set(b)), set(a & !b));
            assert_eq!(set(a).intersection(&set(b)), set(a & b));
            assert_eq!(set(a).count(), u64::from(a.count_ones()));
        }
        assert!(set(9).without(&Ranges::between(0, u64::MAX)).is_empty());
        assert_eq!(set(0b1011100).to_string(), "2 to 4, 6");
    }
}
