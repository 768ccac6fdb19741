//! Reads a password from the terminal or from standard input.

use crate::CliError;
use std::io::{IsTerminal, Read, Write};

/// The most bytes that are read from standard input for a password or a token.
pub const MAX_INPUT_BYTES: u64 = 64 * 1024;

/// Reads a password from the first line of standard input. On a terminal, it prompts and does not echo the input.
pub fn read_password() -> Result<String, CliError> {
    let failed = |source| CliError::Io { what: "read the password from standard input".into(), source };
    let mut text = String::new();
    let stdin = std::io::stdin();

    if stdin.is_terminal() {
        eprint!("Password: ");
        std::io::stderr().flush().map_err(failed)?;

        let hidden = HiddenInput::begin();
        let read = stdin.read_line(&mut text);
        drop(hidden);

        // The terminal has not echoed the user's line feed either.
        eprintln!();
        read.map_err(failed)?;
    } else {
        stdin.lock().take(MAX_INPUT_BYTES).read_to_string(&mut text).map_err(failed)?;
    }

    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// A guard that turns off the terminal's echo of standard input until it is dropped.
pub struct HiddenInput {
    /// The terminal's earlier settings. None if they could not be changed.
    settings_to_restore: Option<rustix::termios::Termios>,
}

impl HiddenInput {
    pub fn begin() -> HiddenInput {
        let stdin = std::io::stdin();
        let Ok(before) = rustix::termios::tcgetattr(&stdin) else {
            return HiddenInput { settings_to_restore: None };
        };

        let mut without_echo = before.clone();
        without_echo.local_modes.remove(rustix::termios::LocalModes::ECHO);
        let immediately = rustix::termios::OptionalActions::Now;
        let is_changed = rustix::termios::tcsetattr(&stdin, immediately, &without_echo).is_ok();
        HiddenInput { settings_to_restore: is_changed.then_some(before) }
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        if let Some(before) = &self.settings_to_restore {
            let immediately = rustix::termios::OptionalActions::Now;
            let _ = rustix::termios::tcsetattr(std::io::stdin(), immediately, before);
        }
    }
}
