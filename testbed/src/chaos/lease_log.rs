//! PURE. Did two holders ever have one named lease at the same time?
//!
//! A lease lasts its time from the moment at which the cluster granted it, which is after the holder asked. So
//! another may have it no sooner than that time after the last such call, unless the holder gave it back.

use std::collections::BTreeMap;

/// What a holder was granted, or gave back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    pub epoch: u64,
    pub holder: usize,
    /// When it asked, microseconds.
    pub called_us: u64,
    /// When it was told.
    pub answered_us: u64,
    /// How long it lasts; 0 if it was given back.
    pub ttl_us: u64,
}

/// What one lease's grants say that must not be.
pub fn overlaps(grants: &[Grant]) -> Vec<String> {
    let mut by_epoch: BTreeMap<u64, Vec<&Grant>> = BTreeMap::new();
    for grant in grants {
        by_epoch.entry(grant.epoch).or_default().push(grant);
    }
    let mut wrong = Vec::new();
    let mut before: Option<(u64, &Vec<&Grant>)> = None;
    for (epoch, grants) in &by_epoch {
        if grants.iter().any(|grant| grant.holder != grants[0].holder) {
            wrong.push(format!("epoch {epoch} was given to two holders"));
        }
        let first_us = grants.iter().map(|grant| grant.answered_us).min().unwrap_or_default();
        if let Some((old, earlier)) = before.filter(|(_, earlier)| earlier[0].holder != grants[0].holder) {
            let was_given_back = earlier.iter().any(|grant| grant.ttl_us == 0);
            let ends_us =
                earlier.iter().map(|grant| grant.called_us + grant.ttl_us).max().unwrap_or_default();
            if !was_given_back && first_us < ends_us {
                wrong.push(format!(
                    "epoch {epoch} was granted {} ms before epoch {old} had ended",
                    (ends_us - first_us) / 1000
                ));
            }
        }
        before = Some((*epoch, grants));
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(epoch: u64, holder: usize, called_us: u64, ttl_us: u64) -> Grant {
        Grant { epoch, holder, called_us, answered_us: called_us + 10, ttl_us }
    }

    #[test]
    fn the_next_holder_waits_for_the_end() {
        assert_eq!(
            overlaps(&[grant(1, 0, 0, 1000), grant(1, 0, 500, 1000), grant(2, 1, 1490, 1000)]).len(),
            0
        );
        assert_eq!(
            overlaps(&[grant(1, 0, 0, 1000), grant(1, 0, 500, 1000), grant(2, 1, 1400, 1000)]).len(),
            1
        );
        assert_eq!(overlaps(&[grant(1, 0, 0, 1000), grant(1, 0, 500, 0), grant(2, 1, 600, 1000)]).len(), 0);
    }

    #[test]
    fn an_epoch_has_one_holder() {
        assert_eq!(overlaps(&[grant(1, 0, 0, 10), grant(1, 1, 5000, 10)]).len(), 1);
    }
}
