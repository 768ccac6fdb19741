//! Prints a daemon's answer to an order: what was done, and which other daemons know of it.

use super::DaemonArgs;
use cli_base::{EXIT_NOT_SO, print};
use serde_json::Value;
use triage::evidence::daemon_orders::OrderAnswer;

/// Printed after an order that has not reached every daemon.
const PARTLY_IN_FORCE: &str =
    "the exit code is 1, but the change stays in force at this daemon and at those it reached";

impl DaemonArgs {
    /// Prints the answer to an order, and returns the exit code. `message` says what the order has done.
    pub(super) fn print_answer(&self, raw_answer: &Value, message: &str) -> u8 {
        let answer = OrderAnswer::read(raw_answer);
        if self.json {
            print::json(raw_answer)
        } else {
            print::out(&print::visible(message));
            for note in answer.notes.iter().flatten() {
                print::out(&print::visible(note));
            }
            print_other_daemons(&answer);
        }

        if answer.unreached().is_empty() {
            return 0;
        }
        if !self.json {
            print::out(PARTLY_IN_FORCE);
        }
        EXIT_NOT_SO
    }
}

/// Prints which of the other daemons an order has reached, and which it has not.
fn print_other_daemons(answer: &OrderAnswer) {
    for (daemons, outcome) in [
        (&answer.reached, "also reached"),
        (&answer.unreached, "NOT reached, so it may still act as before; repeat this on its host"),
    ] {
        for daemon in daemons.iter().flatten() {
            print_line(&format!("the daemon on {daemon}: {outcome}"));
        }
    }

    if answer.relayed == Some(false) {
        print::out(
            "no node passes this on right now, so no other daemon was reached: repeat it on each host",
        );
    }
}

/// Prints a line that may quote the daemon, with its control characters escaped.
pub(super) fn print_line(text: &str) {
    print::out(&print::visible(text));
}
