//! PURE. Adds a node's last words to the finding that the node has ended.
//!
//! *Last words* are what the host knows about the end of the process: its exit status and last error, and any fault of
//! its disk or program file. Every observer uses the same facts, so an alert is the same whichever daemon sends it.

use crate::evidence::cluster_view::ClusterView;
use crate::evidence::exits::describe_exit;
use crate::fault::cause::Cause;
use crate::fault::detail::Detail;
use crate::fault::finding::Finding;
use api::last_words::{BrokenProgram, DiskFault, DiskState};

/// Changes the cause to `DiskFailing` if the finding's node has ended and its disk has failed.
///
/// This changes only what people are shown. A daemon still plans for a crash or a stop, so its policy, an operator's
/// take-over and the rule to leave a deliberately stopped node alone all still apply.
pub(crate) fn blame_disk(finding: &mut Finding, view: &ClusterView) {
    let [node] = &finding.nodes[..] else { return };
    if matches!(finding.cause, Cause::Crashed | Cause::CrashLoop | Cause::Stopped)
        && view.has_ended_on_failed_disk(node)
    {
        finding.cause = Cause::DiskFailing;
        finding.kind = Cause::DiskFailing.kind();
    }
}

/// Adds the last words of the finding's node to its detail and its evidence.
pub(crate) fn quote(finding: &mut Finding, view: &ClusterView) {
    use Cause::{CannotStart, CrashLoop, Crashed, DiskFailing};
    let [node] = &finding.nodes[..] else { return };
    let Some(words) = view.last_words(node) else { return };
    if !matches!(finding.cause, Crashed | CrashLoop | CannotStart | DiskFailing) {
        return;
    }

    if finding.detail == Detail::None {
        finding.detail = Detail::LastWords(vec![words.clone()]);
    }

    // An alert shows only the first lines, so lines that explain the end go in front and the others go last.
    let mut decisive = Vec::from_iter(words.disk.as_ref().map(describe_disk));
    decisive.extend(words.program.as_ref().map(describe_program));
    let mut further = Vec::new();

    // The exit goes in front only if it shows a lack of memory or an error, because a bare signal explains little. It is
    // left out for a crash loop whose evidence already quotes the error.
    let explains_end = words.exit.out_of_memory || words.exit.last_error.is_some();
    let is_quoted = |error: &String| finding.evidence.iter().any(|known| known.contains(error));
    let repeats_error = !words.exit.out_of_memory && words.exit.last_error.as_ref().is_some_and(is_quoted);
    match finding.cause {
        CrashLoop if repeats_error => {}
        Crashed | CrashLoop | DiskFailing if explains_end => decisive.extend(describe_exit(&words.exit)),
        _ => further.extend(describe_exit(&words.exit)),
    }

    let is_new = |line: &String| !finding.evidence.iter().any(|known| known.contains(line));
    decisive.retain(is_new);
    further.retain(is_new);
    finding.evidence.splice(..0, decisive);
    finding.evidence.extend(further);
}

/// Why a program can't start, as a line of evidence.
pub fn describe_program(program: &BrokenProgram) -> String {
    let BrokenProgram { path, error, .. } = program;
    match program.changed_at {
        Some(at) => format!(
            "its program {path} was changed at {}, and can't start: {error}",
            at.strftime("%H:%M UTC")
        ),
        None => format!("its program {path} can't start: {error}"),
    }
}

fn describe_disk(disk: &DiskFault) -> String {
    let state = match disk.state {
        DiskState::ReadOnly => "is read-only",
        DiskState::Full => "is full",
        _ => "returns errors",
    };
    format!("its disk {state}: a write in {} fails with \"{}\"", disk.path, disk.error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Incident;
    use crate::fixture::{Answers, reports};
    use crate::observer::{Input, Observer};
    use api::last_words::{Exit, LastWords};

    /// The incidents of an observer that sees node-3 die, and hears these words from the daemon on its host.
    fn rounds(told: &[Option<LastWords>]) -> Vec<Vec<Incident>> {
        let mut observer = Observer::new(Default::default(), 1.0);
        observer.observe_reports(&Answers::healthy(3, 1, 7, 0.0).0, reports::after(0.0));
        let rounds = told.iter().zip(1..).map(|(words, second)| {
            let mut answers = Answers::healthy(3, 1, 7, f64::from(second));
            answers.kill(3);
            answers.check_in("h3", "", &[3]);
            answers.daemon_facts("h3").last_words = Vec::from_iter(words.clone());
            let input =
                Input { at: reports::after(f64::from(second)), reports: answers.0, ..Input::default() };
            let mut incidents = observer.observe(&input).incidents;
            incidents.retain(|incident| incident.finding.names("node-3"));
            incidents
        });
        rounds.collect()
    }

    fn incident(words: LastWords) -> Incident {
        let mut incidents = rounds(&vec![Some(words); 4]).pop().unwrap();
        assert_eq!(incidents.len(), 1, "{incidents:?}");
        incidents.remove(0)
    }

    fn on_disk(state: DiskState) -> LastWords {
        let mut words = LastWords::new("node-3", Exit::new(None, Some(6)));
        words.exit.quote("fdatasync: Read-only file system");
        words.disk = Some(DiskFault::new("/var/lib/holdfast", state, "os error"));
        words
    }

    #[test]
    fn a_node_that_ended_on_a_read_only_disk_is_named_for_its_disk() {
        let incident = incident(on_disk(DiskState::ReadOnly));
        assert_eq!(incident.finding.cause, Cause::DiskFailing);
        assert_eq!(incident.account.title, "node-3 has stopped, because its disk is read-only");
        assert!(incident.finding.evidence[1].contains("fdatasync: Read-only file system"), "{incident:?}");
        assert!(incident.instruction.contains("/var/lib/holdfast"), "{}", incident.instruction);
    }

    #[test]
    fn a_crash_keeps_its_id_when_its_disk_turns_out_to_be_the_cause() {
        let seen = rounds(&[None, None, None, None, Some(on_disk(DiskState::Failing))]);
        let causes = [&seen[3][0], &seen[4][0]].map(|incident| incident.finding.cause);
        assert_eq!(causes, [Cause::Crashed, Cause::DiskFailing]);
        assert_eq!(seen[3][0].id, seen[4][0].id);
    }

    #[test]
    fn a_full_disk_is_only_evidence() {
        let incident = incident(on_disk(DiskState::Full));
        assert_eq!(incident.finding.cause, Cause::Crashed);
        assert!(incident.finding.evidence[0].starts_with("its disk is full"), "{incident:?}");
    }

    #[test]
    fn a_kill_for_memory_is_told_from_any_other() {
        let mut words = LastWords::new("node-3", Exit::new(None, Some(9)));
        assert!(!incident(words.clone()).account.title.contains("memory"));

        words.exit.out_of_memory = true;
        assert_eq!(incident(words).account.title, "node-3 was killed, because it ran out of memory");
    }
}
