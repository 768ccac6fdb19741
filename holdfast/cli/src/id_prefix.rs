//! Resolves the beginning of an id to the full id. Only commands that change nothing accept such a prefix.

use cli_base::{CliError, print};
use std::collections::BTreeSet;

/// The most ids that a message lists.
pub const MAX_LISTED: usize = 10;

/// Returns the only id in `ids`, which are the matches for `prefix`, and tells the user which id that is.
///
/// Fails with `no_match_error` if there is no match, and with a list of the matches if there are several.
pub fn only_match(
    prefix: &str,
    ids: &BTreeSet<String>,
    no_match_error: CliError,
) -> Result<String, CliError> {
    let first = ids.first().ok_or(no_match_error)?;
    if ids.len() > 1 {
        let listed = Vec::from_iter(ids.iter().take(MAX_LISTED).map(|id| print::visible(id))).join("\n");
        return Err(CliError::NotSo(format!("several ids begin with {prefix:?}, such as:\n{listed}")));
    }

    print::say(&format!("showing {}, which begins with {prefix:?}", print::visible(first)));
    Ok(first.clone())
}
