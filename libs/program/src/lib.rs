//! Process-level code that all Holdfast programs share: setup, config files, log lines, rotated files, private files,
//! resource limits, and the file that marks a deliberate stop.
//!
//! Nothing here opens a socket or knows the cluster.

pub mod arguments;
pub mod cargo_layout;
pub mod changes;
pub mod checks;
pub mod condition;
pub mod config;
pub mod descriptors;
pub mod duckdb_errors;
pub mod duckdb_settings;
pub mod durable;
pub mod fatal_error;
pub mod headline;
pub mod help;
pub mod input;
pub mod installation;
pub mod log;
pub mod machine;
mod memory_file;
pub mod owner;
pub mod pem;
pub mod private;
pub mod proc_files;
pub mod retry_after;
pub mod rotating_file;
pub mod secrets;
pub mod shell;
pub mod stop_mark;
pub mod systemd;
pub mod text;
pub mod tls;
pub mod units;
mod url;

pub use shell::shell_word;
pub use url::{percent_decode, percent_encode};

use std::process::ExitCode;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// How long the report of a panic may hold up the end of the process.
const PANIC_REPORT_LIMIT: Duration = Duration::from_secs(5);

/// Makes a panic in any thread end the whole process, even if printing the panic's message blocks.
///
/// A node that has lost the thread which writes or applies its log must not keep answering. Release builds are compiled
/// to abort on a panic. Debug builds are not, because they share their dependencies with the tests, which need to
/// unwind. So the panic hook aborts the process.
pub fn begin() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // Abort from a second thread if the report below blocks.
        let _ = std::thread::Builder::new().spawn(|| {
            std::thread::sleep(PANIC_REPORT_LIMIT);
            std::process::abort()
        });
        fatal_error::leave(panic.payload_as_str().unwrap_or("a panic without a message"));
        log::flush();
        report(panic);
        std::process::abort();
    }));
}

/// Makes the process skip its exit handlers once `main` has returned `code`. Call it last, in a program with DuckDB.
///
/// Those handlers destroy DuckDB's global objects. A thread that is still in a query would then crash the process, and
/// a stop would count as a crash.
pub fn without_exit_handlers(code: ExitCode) -> ExitCode {
    static NUMBER: AtomicU8 = AtomicU8::new(0);
    // Handlers run in reverse order, so this one is the first. Rust has flushed standard output by then.
    #[allow(unsafe_code)]
    extern "C" fn exit_now() {
        log::flush();
        // SAFETY: an exit handler may call `_exit`.
        unsafe { libc::_exit(NUMBER.load(Ordering::Relaxed).into()) }
    }

    // An instrumented build writes its profile from an exit handler.
    if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
        return code;
    }

    // `ExitCode` does not reveal its number.
    let number = (0..=u8::MAX).find(|number| ExitCode::from(*number) == code).unwrap_or(1);
    NUMBER.store(number, Ordering::Relaxed);
    // SAFETY: the handler lives as long as the process, does not unwind, and does not call `exit`.
    #[allow(unsafe_code)]
    unsafe {
        libc::atexit(exit_now);
    }
    code
}

/// Whether this process ignores SIGHUP, as it does under `nohup`. Such a process must keep ignoring the signal.
pub fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask & (1 << (libc::SIGHUP - 1)) != 0
}

/// How hyper reports an answer that is not HTTP.
const NOT_HTTP: &str = "invalid HTTP version parsed";
/// How rustls reports an answer that is not TLS.
const NOT_TLS: &str = "InvalidContentType";
/// How hyper reports bytes that arrive before it has sent its request.
pub const UNASKED_ANSWER: &str = "received unexpected message from connection";

/// Whether an [`error_chain`] says that the peer was reached, but answered in another protocol.
pub fn is_other_protocol(chain: &str) -> bool {
    chain.contains(NOT_HTTP) || chain.contains(NOT_TLS)
}

/// Formats an error with its causes on one line, because reqwest's own text leaves them out. Common TLS and protocol
/// errors get a hint about what to do.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text.push_str(": ");
            text.push_str(&inner_text);
        }
        cause = inner.source();
    }

    if let Some((before, _)) = text.split_once("invalid peer certificate: ")
        && let Some(fault) = validity_fault(&text)
    {
        return format!("{before}invalid peer certificate: its certificate {fault}");
    }

    let hint = if text.ends_with("UnknownIssuer") {
        " (its certificate is signed by an authority that is not trusted here: --ca FILE or HOLDFAST_CA names one, `ca_path` on a node)"
    } else if text.ends_with(NOT_HTTP) {
        " (it does not speak plain HTTP; if it serves TLS, give https://host:port, otherwise check the port)"
    } else if text.ends_with(UNASKED_ANSWER) {
        " (it answered before it was asked: a proxy turns connections away, or another program has the port)"
    } else if text.ends_with(NOT_TLS) {
        " (it does not speak TLS; if it serves plain HTTP, give host:port without https://)"
    } else if text.contains("certificate not valid for name") {
        " (connect by a name that the certificate has, or issue one with this name in its subjectAltName)"
    } else {
        ""
    };
    text + hint
}

/// Explains a rustls error about a certificate that has expired or is not valid yet. It turns the error's Unix seconds
/// into a date.
fn validity_fault(error: &str) -> Option<String> {
    let date_after = |words: &str| {
        let (_, rest) = error.split_once(words)?;
        let seconds = rest.split(' ').next()?.parse().ok()?;
        Some(jiff::Timestamp::from_second(seconds).ok()?.strftime("%Y-%m-%d %H:%M UTC").to_string())
    };
    if let Some(date) = date_after("is not valid after ") {
        return Some(format!("expired on {date}; renew it"));
    }
    date_after("is not valid before ").map(|date| format!("is not valid before {date}; check the clocks"))
}

/// Says what is wrong with a peer's certificate, if `error` is about one. The result completes a sentence that begins
/// with "its certificate", for example "expired on ...; renew it".
pub fn certificate_fault(error: &str) -> Option<String> {
    let (_, fault) = error.split_once("invalid peer certificate: ")?;
    let explained = fault.strip_prefix("its certificate ").map(str::to_owned);
    Some(explained.or_else(|| validity_fault(fault)).unwrap_or_else(|| format!("is not accepted: {fault}")))
}

/// An error of rustls without the link to its manual, with which some of them end.
pub fn without_manual_link(error: &str) -> &str {
    error.split_once(": https://docs").map_or(error, |(error, _)| error)
}

/// The last cause of an error, with its hint. The earlier ones only say where in a library it happened.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    last_link(&error_chain(error)).to_owned()
}

/// The last cause in an [`error_chain`]: the text after the last `: ` that is outside of parentheses and backticks.
pub fn last_link(chain: &str) -> &str {
    let mut depth = 0_usize;
    let mut quoted = false;
    let mut from = 0;
    for (at, letter) in chain.char_indices() {
        match letter {
            '`' => quoted = !quoted,
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            ':' if depth == 0 && !quoted && chain[at + 1..].starts_with(' ') => from = at + 2,
            _ => {}
        }
    }
    &chain[from..]
}

/// Copies the text with its first letter in upper case.
pub fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_link_of_a_chain_keeps_its_hint() {
        for (chain, link) in [
            ("no route", "no route"),
            (
                "127.0.0.1:1: sending (https://a: b): Connection refused (os error 111)",
                "Connection refused (os error 111)",
            ),
            (
                "TLS: UnknownIssuer (not trusted here: --ca FILE names one)",
                "UnknownIssuer (not trusted here: --ca FILE names one)",
            ),
            ("refused: send `Authorization: Bearer …` (POST)", "send `Authorization: Bearer …` (POST)"),
            ("an end: ", ""),
        ] {
            assert_eq!(last_link(chain), link);
        }
    }
}
