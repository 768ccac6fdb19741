//! PURE. Puts other people's text into notifications, where it must mention nobody and link nowhere.

/// A zero-width space. It is invisible, but keeps a chat program from recognizing a mention or a link.
const BREAK: char = '\u{200b}';

/// A stretch of a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// Anything but a command.
    Prose(&'a str),
    /// A command to paste, without the backticks around it.
    Command(&'a str),
}

/// How the commands in our instructions begin.
const COMMAND_OPENINGS: [&str; 6] =
    ["`holdfast ", "`coordinator ", "`sudo ", "`docker ", "`kubectl ", "`journalctl "];

/// Splits a message at its commands, which stand between backticks.
/// A backtick in a quoted argument ends no command.
pub fn parts(mut message: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while let Some((start, length)) = first_command(message) {
        parts.extend([Part::Prose(&message[..start - 1]), Part::Command(&message[start..start + length])]);
        message = &message[start + length + 1..];
    }
    parts.push(Part::Prose(message));
    parts
}

/// The offset and the length in bytes of the first command, without its backticks.
fn first_command(message: &str) -> Option<(usize, usize)> {
    let start = COMMAND_OPENINGS.iter().filter_map(|opening| message.find(opening)).min()? + 1;
    let mut is_quoted = false;
    let mut bytes = message[start..].bytes().enumerate();
    loop {
        match bytes.next()? {
            (_, b'\'') => is_quoted = !is_quoted,
            (_, b'\\') if !is_quoted => _ = bytes.next(),
            (length, b'`') if !is_quoted => return Some((start, length)),
            _ => {}
        }
    }
}

/// A message that mentions nobody and holds no link when a chat program shows it.
///
/// Slack reads `<…>` as a mention or a link, and Teams reads it as HTML. Mattermost and Discord interpret `@name` in
/// upper or lower case, `#name`, `~name` and `[…](…)`. All of them link URLs. Inside a command, markup is broken up
/// with `''`. A shell drops that, so the command still works when it is pasted.
pub fn without_markup(message: &str) -> String {
    let rewrite = |part| match part {
        Part::Prose(prose) => prose_without_markup(prose),
        Part::Command(command) => {
            format!("`{}`", command.replace('@', "@''").replace('<', "<''").replace("](", "]''("))
        }
    };
    parts(message).into_iter().map(rewrite).collect()
}

/// Breaks up everything in `prose` that a chat program would read as a mention or a link.
fn prose_without_markup(prose: &str) -> String {
    let mut shown = String::with_capacity(prose.len());
    for (at, c) in prose.char_indices() {
        let before = &prose[..at];
        let after = &prose[at + c.len_utf8()..];
        let is_followed_by_text = after.starts_with(|next: char| !next.is_whitespace());
        shown.push(if c == '<' && is_followed_by_text { '‹' } else { c });
        match c {
            ']' if after.starts_with('(') => shown.push(' '),
            '@' | '#' | '~' if is_followed_by_text => shown.push(BREAK),
            _ if begins_link(before, c, after) => shown.push(BREAK),
            _ => {}
        }
    }
    shown
}

/// Whether `c` is the colon of `scheme://host` or the dot of `www.host`, by which Markdown finds a bare link.
pub fn begins_link(before: &str, c: char, after: &str) -> bool {
    let is_host = |rest: &str| rest.starts_with(|next: char| !next.is_whitespace());
    match c {
        ':' => after.strip_prefix("//").is_some_and(is_host),
        '.' => {
            let last = before.as_bytes().last_chunk::<3>();
            last.is_some_and(|word| word.eq_ignore_ascii_case(b"www")) && is_host(after)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell_word;

    #[test]
    fn mentions_and_links_are_broken_and_the_rest_is_kept() {
        for (message, shown) in [
            ("@Channel, @élise and a@b.example", "@|Channel, @|élise and a@|b.example"),
            ("<!here> <at>x</at> <#C1>", "‹!here> ‹at>x‹/at> ‹#|C1>"),
            ("[a](b) ~town HTTPS://a WWW.a.example", "[a] (b) ~|town HTTPS:|//a WWW.|a.example"),
            ("1 < 2, `peers`, https:// missing", "1 < 2, `peers`, https:// missing"),
            ("`holdfast never ends @all", "`holdfast never ends @|all"),
            ("run `holdfast node rejoin https://a:1`.", "run `holdfast node rejoin https://a:1`."),
        ] {
            assert_eq!(without_markup(message).replace(BREAK, "|"), shown);
        }
    }

    #[test]
    fn the_name_of_a_unit_gets_no_invisible_character() {
        assert_eq!(without_markup("`sudo systemctl start a@node`"), "`sudo systemctl start a@''node`");
    }

    #[test]
    fn a_command_without_markup_means_the_same_to_a_shell() {
        for name in ["@all", "<!here>", "[a](b)", "it's`@all`"] {
            let shown = without_markup(&format!("Run `holdfast {}`", shell_word(name)));
            assert!(["@a", "<!", "]("].iter().all(|markup| !shown.contains(markup)), "{shown}");
            let Part::Command(command) = parts(&shown)[1] else { panic!("no command in {shown}") };
            let script = command.replace("holdfast", "printf %s");
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), name);
        }
    }
}
