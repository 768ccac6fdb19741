//! PURE. The rules for names and addresses, and functions that make untrusted text safe to show.
//!
//! A *name* is the id of a node, task, worker or lease, a task type, a label or a resource. Names are compared byte by
//! byte, printed in terminals and pages, and written into paths and log lines. So a name must not contain invisible
//! characters or those that change the direction of text, and must not be the URL segment `.` or `..`. Everything else
//! is allowed, in any script.
//!
//! Each function whose name begins with `fault` returns what is wrong with a value, or `None` if the value is valid.

/// Returns what kind of character `c` is if a name must not contain it, and `None` if it is allowed.
fn forbidden_kind(c: char) -> Option<&'static str> {
    match c {
        c if c.is_control() => Some("a control character"),
        '\u{2028}' | '\u{2029}' => Some("a line separator"),
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            Some("a character that changes the direction of text")
        }
        '\u{ad}' | '\u{180e}' | '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{2064}' | '\u{feff}' => {
            Some("an invisible character")
        }
        '\u{206a}'..='\u{206f}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}' => {
            Some("an invisible character")
        }
        // Unicode's noncharacters: the last two code points of each plane, and one further block.
        c if (c as u32) & 0xfffe == 0xfffe || ('\u{fdd0}'..='\u{fdef}').contains(&c) => {
            Some("what is no character of Unicode")
        }
        _ => None,
    }
}

/// Returns why `value` is not a valid name of at most `most_bytes` bytes.
pub fn fault(value: &str, most_bytes: usize) -> Option<String> {
    if value.is_empty() {
        return Some("must not be empty".to_owned());
    }
    if matches!(value, "." | "..") {
        return Some("must not be `.` or `..`, which a path takes for something else".to_owned());
    }
    if value.trim() != value {
        return Some("must not begin or end with white space".to_owned());
    }
    fault_of_text(value, most_bytes)
}

/// Returns why `value` is not a valid text of at most `most_bytes` bytes, such as a label's value. Unlike a name, a
/// text may be empty, and may begin or end with a space.
pub fn fault_of_text(value: &str, most_bytes: usize) -> Option<String> {
    if value.len() > most_bytes {
        return Some(format!("has {} bytes; at most {most_bytes} are allowed", value.len()));
    }
    for (place, c) in value.char_indices() {
        if let Some(why) = forbidden_kind(c) {
            return Some(format!("must not have {why} (U+{:04X} at byte {place})", c as u32));
        }
    }
    None
}

/// The most characters of the reason that a user gives for an action, such as pausing repairs or cancelling a run.
pub const MAX_REASON_CHARS: usize = 500;

/// Makes untrusted text safe for a log line, a record or a page. The result is one line without invisible characters,
/// and has at most `most_chars` characters.
pub fn one_line(text: &str, most_chars: usize) -> String {
    let is_separator = |c: char| forbidden_kind(c).is_some() || c.is_whitespace();
    let words: Vec<&str> = text.split(is_separator).filter(|word| !word.is_empty()).collect();
    let line = words.join(" ");

    if line.chars().count() <= most_chars {
        return line;
    }
    line.chars().take(most_chars.saturating_sub(1)).chain(['…']).collect()
}

/// Replaces the middle of a text that is longer than `most_bytes` with `…`, which leaves about `most_bytes`. The end is
/// kept because the end of a message says what to do.
pub fn abridged(mut text: String, most_bytes: usize) -> String {
    if text.len() > most_bytes {
        let head_end = text.floor_char_boundary(most_bytes / 2);
        let tail_start = text.ceil_char_boundary(text.len() - most_bytes / 2);
        text.replace_range(head_end..tail_start, "…");
        text.shrink_to_fit();
    }
    text
}

/// Removes the escape sequences that only a terminal understands, such as colours and links. An escape character that
/// begins no such sequence stays, and so does the text after it.
pub fn without_escapes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\u{1b}') {
        plain.push_str(before);
        let length = escape_sequence_length(after);
        if length == 0 {
            plain.push('\u{1b}');
        }
        rest = &after[length..];
    }
    plain + rest
}

/// Returns how many bytes of `text`, which follows an escape character, belong to the escape sequence. Returns 0 if the
/// sequence is unknown or incomplete.
fn escape_sequence_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    match bytes.first() {
        // A control sequence, such as a colour. Its parameters are followed by one final byte.
        Some(b'[') => {
            let parameter_bytes = bytes[1..].iter().take_while(|byte| (0x20..=0x3f).contains(*byte)).count();
            let final_at = 1 + parameter_bytes;
            match bytes.get(final_at).copied() {
                Some(0x40..=0x7e) => final_at + 1,
                _ => 0,
            }
        }
        // A command such as a link or a window title. It ends with a bell, or with an escape character and a backslash.
        Some(b']') => match text.find(['\u{7}', '\u{1b}']) {
            Some(end) if bytes[end] == b'\x07' => end + 1,
            Some(end) if bytes.get(end + 1) == Some(&b'\\') => end + 2,
            _ => 0,
        },
        // The choice of a character set, which `tput sgr0` prints.
        Some(b'(') if bytes.get(1).is_some_and(u8::is_ascii_alphanumeric) => 2,
        _ => 0,
    }
}

/// The longest node id, in bytes.
pub const MAX_NODE_ID_BYTES: usize = 128;

/// Returns why `id` is not a valid node id. The same rule applies wherever the id comes from.
pub fn fault_of_node_id(id: &str) -> Option<String> {
    if id.is_empty() || id.len() > MAX_NODE_ID_BYTES || id.contains(['/', ' ', '=', ',']) {
        return Some("must have 1 to 128 characters, none of them a space, comma, slash or =".to_owned());
    }
    fault(id, MAX_NODE_ID_BYTES)
}

/// Returns why `host` is neither a host name nor an IP address. An IPv6 address must not be in brackets.
pub fn fault_of_host(host: &str) -> Option<&'static str> {
    let is_name = host.len() <= 253
        && host.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'));
    if is_name || host.parse::<std::net::Ipv6Addr>().is_ok() {
        return None;
    }

    if host.contains([':', '/']) {
        Some("give the host name or IP address alone, without scheme, port, path or brackets")
    } else {
        Some("the host is neither a host name nor an IP address")
    }
}

/// Whether `host` is written as a loopback address or name, which no other machine can reach. No name is looked up.
pub fn is_loopback(host: &str) -> bool {
    if let Ok(address) = host.parse::<std::net::IpAddr>() {
        return address.to_canonical().is_loopback();
    }

    let name = host.trim_end_matches('.').to_ascii_lowercase();
    // An IPv4 address may be shortened, as in `127.1`, which `IpAddr` does not parse.
    let is_short_form = |rest: &str| rest.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    name == "localhost"
        || name.ends_with(".localhost")
        || ["localhost.localdomain", "ip6-localhost", "ip6-loopback"].contains(&name.as_str())
        || name.strip_prefix("127.").is_some_and(is_short_form)
}

/// Returns why `address` is not of the form `host:port`.
pub fn fault_of_address(address: &str) -> Option<&'static str> {
    // Common mistakes get their own messages.
    if address.contains("://") {
        return Some("has a scheme that can't be used; give host:port");
    }
    // These are the remains of a list such as `["a:80"]` or `[a.example:80,b.example:80]`, after splitting at commas.
    let has_list_syntax = address.contains(['"', '\'', '{', '}'])
        || (address.ends_with(']') && address.contains('.'))
        || (address.starts_with('[') && !address.contains(']'));
    if has_list_syntax {
        return Some("has brackets or quotes; write a list as host:port,host:port");
    }
    if address.contains([';', ' ']) {
        return Some("has a semicolon or a space; separate addresses with commas");
    }

    let Some((host, port)) = address.rsplit_once(':') else { return Some("has no port; give host:port") };
    let is_port = port.bytes().all(|b| b.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0);
    if !is_port {
        return Some("the port must be a number from 1 to 65535");
    }

    // An IPv6 address must be in brackets, and any other host must not be.
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(v6) if v6.contains(':') => fault_of_host(v6),
        None if !host.contains(':') => fault_of_host(host),
        _ => Some("put an IPv6 address in brackets, and nothing else"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_syntax_in_an_address_and_a_port_in_a_host_are_named() {
        for address in ["[127.0.0.1:80]", "[\"a:80\"]", "[a:80", "b.example:80]", "'a:80'"] {
            assert!(fault_of_address(address).unwrap().contains("brackets or quotes"), "{address}");
        }
        for host in ["127.0.0.1:80", "http://a", "[::1]"] {
            assert!(fault_of_host(host).unwrap().contains("alone"), "{host}");
        }
    }

    #[test]
    fn a_strangers_text_stays_on_its_line() {
        let forged = "looking\r\n2026-01-01 ERROR \u{1b}[31mall\u{2028}is \u{202e}lost\0";
        assert_eq!(one_line(forged, 100), "looking 2026-01-01 ERROR [31mall is lost");
        assert_eq!(one_line("größer als drei", 7), "größer…");
    }

    #[test]
    fn colours_go_and_no_text_goes_with_them() {
        for (raw, plain) in [
            ("\u{1b}[1;31mred\u{1b}[0m\u{1b}[K über\u{1b}(B\u{1b}[m", "red über"),
            ("\u{1b}]8;;http://a\u{1b}\\link\u{1b}]8;;\u{7} \u{1b}]0;title", "link \u{1b}]0;title"),
            ("\u{1b}[31", "\u{1b}[31"),
            ("\u{1b}[3ü\u{1b}", "\u{1b}[3ü\u{1b}"),
            ("\u{1b}Pq", "\u{1b}Pq"),
        ] {
            assert_eq!(without_escapes(raw), plain, "{raw:?}");
        }
    }

    #[test]
    fn an_address_is_a_host_and_a_port_and_nothing_else() {
        for address in ["127.0.0.1:8080", "node-1.example.com:1", "db_1:65535", "[::1]:8080", "a.:80"] {
            assert_eq!(fault_of_address(address), None, "{address}");
        }
        for address in [
            "127.0.0.1:9/any/path?x=",
            "127.0.0.1",
            "127.0.0.1:",
            "127.0.0.1:0",
            "127.0.0.1:+80",
            "127.0.0.1:65536",
            ":8080",
            "a b:1",
            "a/b:1",
            "user@host:1",
            "host?:1",
            "host#:1",
            "host%41:1",
            "..:1",
            "-a:1",
            "::1:8080",
            "[::1:8080",
            "[host]:8080",
            "[::g]:1",
            "http://host:1",
            "host:1\n",
            "h\u{f6}st:1",
            "",
        ] {
            assert!(fault_of_address(address).is_some(), "{address:?}");
        }
    }

    #[test]
    fn loopback_is_known_by_how_it_is_written() {
        for host in [
            "127.0.0.1",
            "127.9.8.7",
            "127.1",
            "::1",
            "::ffff:127.0.0.1",
            "LocalHost.",
            "n1.localhost",
            "ip6-localhost",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["node-1", "0.0.0.0", "::", "10.0.0.1", "127.example.com", "localhost.example.com", ""] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn a_node_id_is_a_name_that_config_and_paths_can_hold() {
        assert_eq!(fault_of_node_id("node-1"), None);
        for id in ["", ".", "..", "a/b", "a b", "a=b", "a,b", "a\nb", "a\u{202e}b", &"x".repeat(129)] {
            assert!(fault_of_node_id(id).is_some(), "{id:?}");
        }
    }

    #[test]
    fn names_of_any_script_are_names() {
        for name in
            ["a", "tests/unit/test_a.py::test_b[x y]", "größe", "试验-1", "اختبار", "a=b,c", "...", "🦀"]
        {
            assert_eq!(fault(name, 256), None, "{name}");
        }
    }

    #[test]
    fn what_nobody_sees_or_a_path_swallows_is_none() {
        for (name, why) in [
            ("", "empty"),
            (".", "path"),
            ("..", "path"),
            (" a", "white space"),
            ("a\u{3000}", "white space"),
            ("a\0b", "a control character (U+0000 at byte 1)"),
            ("a\nb", "control"),
            ("a\u{7f}", "control"),
            ("a\u{85}b", "control"),
            ("a\u{2028}b", "line separator"),
            ("a\u{202e}b", "direction of text (U+202E at byte 1)"),
            ("\u{2066}a", "direction"),
            ("a\u{200b}b", "invisible"),
            ("\u{feff}a", "invisible"),
            ("a\u{e0041}", "invisible"),
            ("a\u{fffe}", "no character"),
            ("a\u{1ffff}", "no character"),
        ] {
            let said = fault(name, 256).unwrap_or_else(|| panic!("{name:?} is taken"));
            assert!(said.contains(why), "{name:?}: {said}");
        }
        assert!(fault(&"é".repeat(129), 256).unwrap().contains("has 258 bytes; at most 256"));
    }

    #[test]
    fn a_value_may_be_empty_and_have_spaces() {
        assert_eq!(fault_of_text("", 9), None);
        assert_eq!(fault_of_text(" a ", 9), None);
        assert!(fault_of_text("a\u{202e}", 9).is_some());
    }
}
