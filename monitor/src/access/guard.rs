//! PURE. Limits where a browser is redirected after a login.

/// Returns `next` if it is a path on this monitor, and `/` otherwise.
pub fn local_path(next: &str) -> &str {
    // A browser reads both `//host` and `/\host` as the address of another host.
    let is_local = next.starts_with('/')
        && !next.starts_with("//")
        && next.len() <= 1_000
        && next.bytes().all(|b| b.is_ascii_graphic() && b != b'\\');
    if is_local { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_nowhere_else() {
        assert_eq!(local_path("/nodes/node-1?a=b"), "/nodes/node-1?a=b");
        for other in ["//evil.example", "https://evil.example", "/\\evil", "", "/a b", "/\r\nSet-Cookie: x"] {
            assert_eq!(local_path(other), "/", "{other:?}");
        }
    }
}
