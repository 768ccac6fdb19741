//! What an operator is told when a protected site loses one safeguard.

use crate::detectors::Limits;
use crate::fixture::{Answers, protection, reports};
use crate::observer::Observer;
use crate::verdict::Verdict;
use api::condition::{Program, Stated};
use api::protection::Answer::{self, No, NotSetUp, Unknown, Yes};
use api::protection::Check;
use api::protection::Safeguard::{self, *};

const DAY_SECONDS: f64 = 86_400.0;

/// An observer of three nodes, with a round every five seconds.
struct Watch {
    observer: Observer,
    seconds: f64,
}

struct Told {
    answers: Vec<Answer>,
    is_protected: bool,
    /// The summary, and every line with its remedy.
    text: String,
    incidents: Vec<String>,
    ids: Vec<Option<String>>,
}

impl Watch {
    fn new() -> Self {
        Watch { observer: Observer::new(Limits::default(), 5.0), seconds: 0.0 }
    }

    fn after(&mut self, seconds: u32, bend: impl Fn(&mut Answers)) -> Told {
        let mut last = None;
        for _ in 0..seconds / 5 {
            self.seconds += 5.0;
            let mut answers = Answers::healthy(3, 1, 7, self.seconds);
            (1..=3).for_each(|n| *stated(&mut answers, n) = protection::stated(n, reports::epoch()));
            bend(&mut answers);
            last = Some(self.observer.observe_reports(&answers.0, reports::after(self.seconds)));
        }
        let Verdict { protection, incidents, .. } = Verdict::of(&last.unwrap());
        let protection = protection.unwrap();
        let lines = protection.questions.iter().flat_map(|question| question.lines(reports::epoch()));
        Told {
            answers: protection.questions.iter().map(|question| question.answer).collect(),
            is_protected: protection.protected,
            text: lines
                .fold(protection.summary.clone(), |all, it| format!("{all}\n{}. {}", it.text, it.remedy)),
            incidents: incidents.iter().map(|incident| incident.summary.clone()).collect(),
            ids: incidents.into_iter().map(|incident| incident.id).collect(),
        }
    }
}

impl Told {
    #[track_caller]
    fn is(&self, answers: [Answer; 5], incidents: &[&str], words: &str) -> &Self {
        assert_eq!(self.answers, answers, "{}", self.text);
        assert_eq!(self.incidents, incidents);
        assert!(self.text.contains(words), "{}", self.text);
        self
    }
}

fn told(bend: impl Fn(&mut Answers)) -> Told {
    Watch::new().after(90, bend)
}

fn stated(answers: &mut Answers, n: usize) -> &mut Stated {
    answers.0[n - 1].stated.get_or_insert_default()
}

fn check(answers: &mut Answers, n: usize, safeguard: Safeguard) -> &mut Check {
    let mut checks = stated(answers, n).statements.iter_mut().flat_map(|statement| &mut statement.checks);
    checks.find(|check| check.safeguard == safeguard).unwrap()
}

fn remove_daemon(answers: &mut Answers, n: usize) {
    stated(answers, n).statements.truncate(1);
}

fn declare(answers: &mut Answers, left_out: &[Safeguard]) {
    (1..=3).for_each(|n| stated(answers, n).left_out = left_out.to_vec());
}

fn kill(answers: &mut Answers, n: usize) {
    answers.kill(n).0[n - 1].stated = None;
}

fn age_backups(answers: &mut Answers) {
    (1..=3).for_each(|n| check(answers, n, Backup).at = Some(reports::after(-2.0 * DAY_SECONDS)));
}

#[test]
fn a_complete_site_is_protected_and_says_what_runs_out_next() {
    assert!(told(|_| {}).is([Yes; 5], &[], "(in 90d)").is_protected);
}

#[test]
fn what_no_member_has_is_said_once_and_can_be_declared() {
    let without_daemons = |left_out: &[Safeguard]| {
        told(|answers| {
            (1..=3).for_each(|n| remove_daemon(answers, n));
            declare(answers, left_out);
        })
    };
    let answers = [NotSetUp, NotSetUp, Yes, Yes, Yes];
    let once =
        "no recovery daemon would restart node-1; the same goes for node-2, node-3. Run a recovery daemon";
    assert!(!without_daemons(&[]).is(answers, &[], once).is_protected);
    let declared = "left out on purpose: automatic restart, Alertmanager, alert receivers";
    assert!(without_daemons(&Safeguard::OPTIONAL).is(answers, &[], declared).is_protected);
}

#[test]
fn a_declaration_hides_an_old_backup_but_nothing_that_a_program_finds_broken() {
    let told = told(|answers| {
        declare(answers, &Safeguard::OPTIONAL);
        age_backups(answers);
        check(answers, 2, Receivers).answer = No;
    });
    assert!(
        !told.is([Yes, No, NotSetUp, Yes, Yes], &[], "Protection at risk: alert receivers\n").is_protected
    );
}

#[test]
fn a_voter_without_a_daemon_becomes_one_incident_which_outlasts_its_restart() {
    let (mut watch, answers) = (Watch::new(), [No, Yes, Yes, Yes, Yes]);
    watch.after(60, |it| remove_daemon(it, 3)).is(answers, &[], "no recovery daemon would restart node-3");
    let before = watch.after(30, |it| remove_daemon(it, 3));
    before.is(answers, &["restart at risk on node-3"], "enable --now holdfast-recovery");
    assert_eq!(watch.after(20, |it| kill(it, 3)).incidents, ["process crash on node-3"]);
    assert_eq!(watch.after(15, |it| remove_daemon(it, 3)).ids, before.ids);
    watch.after(5, |_| {}).is([Yes; 5], &[], "Protected");
}

#[test]
fn a_restarted_member_may_wait_a_minute_for_its_first_scrape() {
    let mut watch = Watch::new();
    let unscraped = |answers: &mut Answers| {
        check(answers, 2, Prometheus).answer = NotSetUp;
        answers.report(2).status.uptime_seconds -= 7_300.0;
    };
    watch.after(65, unscraped).is([Yes, Unknown, Yes, Yes, Yes], &[], "Protection unknown: Prometheus");
    watch.after(20, unscraped).is(
        [Yes, No, Yes, Yes, Yes],
        &["alerting at risk on node-2"],
        "at risk: Prometheus",
    );
}

#[test]
fn an_old_backup_and_an_expiring_token_are_incidents_that_outlast_a_silent_witness() {
    let mut watch = Watch::new();
    let worn = |answers: &mut Answers| {
        age_backups(answers);
        check(answers, 3, Expiry).at = Some(reports::after(DAY_SECONDS));
    };
    let (before, incidents) = (watch.after(10, worn), ["restore at risk", "credential expires soon"]);
    before.is([Yes, Yes, No, No, Yes], &incidents, "(in 1d). Issue a new token.");
    let during = watch.after(20, |answers| {
        worn(answers);
        kill(answers, 3);
    });
    during.is([Unknown; 5], &["process crash on node-3"], "node-3 does not answer");
    assert_eq!(watch.after(15, worn).ids, before.ids);
}

#[test]
fn deadlines_go_by_the_nodes_clocks() {
    let mut watch = Watch::new();
    watch.after(90, |_| {}).is([Yes; 5], &[], "Protected");

    // The observer is a year ahead of the nodes.
    watch.seconds = 365.0 * DAY_SECONDS;
    let set_back =
        |answers: &mut Answers| (1..=3).for_each(|n| answers.report(n).now = reports::after(100.0));
    assert_eq!(watch.after(5, set_back).answers, [Yes; 5]);
}

#[test]
fn a_backup_that_a_wrong_clock_has_dated_hides_no_missing_one() {
    let told = told(|answers| {
        age_backups(answers);
        check(answers, 1, Backup).at = Some(reports::after(365.0 * DAY_SECONDS));
    });
    assert_eq!(told.incidents, ["restore at risk"]);
}

#[test]
fn nothing_is_yes_without_evidence() {
    let earlier = told(|answers| answers.0.iter_mut().for_each(|node| node.stated = None));
    earlier.is([Unknown, NotSetUp, Unknown, Unknown, NotSetUp], &[], "node-1 runs an earlier release");
    let dead = told(|answers| (1..=3).for_each(|n| kill(answers, n)));
    assert_eq!((dead.answers, dead.is_protected), (vec![Unknown; 5], false));
    let forged =
        told(|answers| (1..=3).for_each(|n| stated(answers, n).statements[1].program = Program::Worker));
    forged.is([NotSetUp, NotSetUp, Yes, Yes, Yes], &[], "no recovery daemon");
}

#[test]
fn members_that_differ_or_share_a_place_are_named() {
    let last = |answer| [Yes, Yes, Yes, Yes, answer];
    told(|it| it.report(3).status.version = "0.1.9".into()).is(last(No), &[], "but 0.1.9 on node-3");
    told(|it| check(it, 3, Spread).subject = "host-1".into()).is(
        last(NotSetUp),
        &[],
        "node-1, node-3 share a host",
    );
    let one_zone = told(|it| (1..=2).for_each(|n| it.report(n).config.zone = Some("a".into())));
    one_zone.is(last(NotSetUp), &[], "node-1, node-2 share a zone");
    let timers =
        told(|it| (1..=3).for_each(|n| stated(it, n).settings = [("timer".into(), n as u64 / 3)].into()));
    timers.is(last(No), &["settings differ on node-3"], "but 1 on node-3");
    assert!(!timers.text.contains("the members have the same"), "{}", timers.text);
}

#[test]
fn a_disk_that_fills_up_is_a_no_without_an_incident() {
    let told = told(|answers| check(answers, 1, Disk).at = Some(reports::after(3.0 * DAY_SECONDS)));
    told.is([Yes, Yes, Yes, No, Yes], &[], "the disk of node-1 will be full on");
}

#[test]
fn a_daemon_that_lacks_a_way_to_a_person_is_named() {
    let answers = [Yes, NotSetUp, Yes, Yes, Yes];
    told(|it| check(it, 3, Receivers).safeguard = Other).is(answers, &[], "daemon d3 has fewer receivers");

    let one_is_left_out = told(|it| check(it, 3, Alertmanager).answer = NotSetUp);
    one_is_left_out.is(answers, &[], "not set up: a receiver in Alertmanager");
    let none_is_reached = told(|it| (1..=3).for_each(|n| check(it, n, Alertmanager).answer = NotSetUp));
    none_is_reached.is(answers, &[], "not set up: Alertmanager");
}
