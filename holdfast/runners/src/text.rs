//! PURE. Fits many texts into one budget, so that each keeps its beginning and its end.

/// Marks the place where a text was cut.
pub const CUT: &str = "\n[… cut …]\n";

/// Returns the largest limit per text at which texts of these sizes take at most `budget` together. For example, the
/// sizes 10, 100 and 100 with a budget of 70 give 30. Returns `usize::MAX` if all texts fit as they are.
pub fn fair_share(mut sizes: Vec<usize>, mut budget: usize) -> usize {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = budget / (sizes.len() - at);
        if *size > share {
            return share;
        }
        budget -= size;
    }
    usize::MAX
}

/// Removes the middle of `text` if it is larger than `limit`. `size` measures a character in the target format.
pub fn shorten(text: &str, limit: usize, size: fn(char) -> usize) -> String {
    // The UTF-8 length of the leading characters of `chars` that fit into `limit`.
    let fitting_bytes = |chars: &mut dyn Iterator<Item = char>, limit: usize| -> usize {
        let mut used = 0;
        let fits = |c: &char| {
            used += size(*c);
            used <= limit
        };
        chars.take_while(fits).map(char::len_utf8).sum()
    };
    if fitting_bytes(&mut text.chars(), limit) == text.len() {
        return text.to_owned();
    }

    let Some(room) = limit.checked_sub(CUT.chars().map(size).sum()) else { return String::new() };
    let head = fitting_bytes(&mut text.chars(), room / 2);
    let tail = fitting_bytes(&mut text.chars().rev(), room / 2);
    format!("{}{CUT}{}", &text[..head], &text[text.len() - tail..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_texts_leave_their_share_to_long_ones() {
        assert_eq!(fair_share(vec![500, 10, 900], 210), 100);
        assert_eq!(fair_share(vec![5, 10], 15), usize::MAX);
        let long = format!("aé{}éz", "x".repeat(99));
        assert_eq!(shorten(&long, CUT.len() + 6, char::len_utf8), format!("aé{CUT}éz"));
    }
}
