//! A seeded simulation of who hears what: three daemons and a monitor, a webhook and an Alertmanager.
//!
//! It draws faults that flap, ease, worsen, change their cause and overlap, and observers that die, restart or are cut off.
//! Only the findings are made up. The plans, ledgers, outboxes, check-ins and messages are the product's.
//!
//! `HOLDFAST_SEED` sets the first seed, and `HOLDFAST_SEEDS` their number.

mod checks;
mod observers;
mod receivers;
mod script;

use observers::Site;
use script::{Disturbance, Fault, Script, Stage, Upset};
use triage::Cause::{Cpu, DiskFull, DiskLow, FaultyLink, Lagging, Partition, SlowDisk};
use triage::Severity::{Critical, Warning};

/// Enough for every observer to see the script's last event, and to hear the others.
const SETTLING_SECONDS: u64 = 10;

fn play(script: &Script) -> Site {
    let mut site = Site::new();
    for second in 1..=script.last_second() {
        site.play_second(script, second);
        if second > script.last_event() + SETTLING_SECONDS && site.is_at_rest() {
            break;
        }
    }
    site
}

#[test]
fn each_fault_has_one_id_one_page_for_each_severity_and_one_all_clear() {
    let number =
        |name, default| std::env::var(name).map_or(default, |number: String| number.parse().unwrap());
    let first_seed = number("HOLDFAST_SEED", 0);

    let mut misses = Vec::new();
    for seed in first_seed..first_seed + number("HOLDFAST_SEEDS", 200) {
        let script = Script::draw(seed);
        let site = play(&script);
        let found = checks::misses(&script, &site);
        if !found.is_empty() {
            println!("seed {seed}: {script:?}");
            site.webhook.messages.iter().for_each(|message| println!("  {message:?}"));
        }
        misses.extend(found.into_iter().map(|miss| format!("seed {seed}: {miss}")));
    }
    assert!(misses.is_empty(), "{}", misses.join("\n"));
}

/// The disk of n2 fills up, and then has a little space again. The daemon of n2 is the first to send.
fn disk_fills(upsets: Vec<Upset>) -> Script {
    let stages = vec![
        Stage { seconds: 10..70, cause: DiskLow, is_critical: false },
        Stage { seconds: 70..130, cause: DiskFull, is_critical: true },
        Stage { seconds: 130..200, cause: DiskLow, is_critical: false },
    ];
    Script { faults: vec![Fault { node: Some("n2"), stages }], upsets, lags: [0; 4] }
}

/// Who has sent each message to the webhook, and what it says.
fn messages(script: &Script) -> Vec<String> {
    let site = play(script);
    assert_eq!(checks::misses(script, &site), Vec::<String>::new());

    let describe = |message: &receivers::Message| {
        let news = if message.is_firing { message.severity.as_str() } else { "all-clear" };
        format!("{} {news}", message.sender)
    };
    site.webhook.messages.iter().map(describe).collect()
}

#[test]
fn another_daemon_continues_the_page_of_a_sender_that_has_died() {
    let script = disk_fills(vec![Upset { observer: 2, seconds: 40..u64::MAX, what: Disturbance::Down }]);
    assert_eq!(messages(&script), ["d2 warning", "d1 critical", "d1 all-clear"]);
}

#[test]
fn a_sender_that_returns_after_the_all_clear_does_not_repeat_it() {
    let script = disk_fills(vec![Upset { observer: 2, seconds: 150..300, what: Disturbance::Down }]);
    assert_eq!(messages(&script), ["d2 warning", "d2 critical", "d1 all-clear"]);
}

#[test]
fn a_daemon_that_sees_nothing_gives_no_all_clear() {
    let script = disk_fills(vec![Upset { observer: 1, seconds: 100..400, what: Disturbance::CutOff }]);
    assert_eq!(messages(&script), ["d2 warning", "d2 critical", "d2 all-clear"]);
}

#[test]
fn a_daemon_that_has_sent_after_anothers_all_clear_sends_its_own() {
    let stages = vec![
        Stage { seconds: 66..121, cause: Partition, is_critical: true },
        Stage { seconds: 123..125, cause: FaultyLink, is_critical: false },
    ];
    let script = Script {
        faults: vec![Fault { node: Some("n2"), stages }],
        upsets: vec![
            Upset { observer: 1, seconds: 86..u64::MAX, what: Disturbance::Down },
            Upset { observer: 3, seconds: 144..189, what: Disturbance::CutOff },
        ],
        lags: [2, 0, 2, 1],
    };
    assert_eq!(
        messages(&script),
        ["d2 critical", "d2 critical", "d2 all-clear", "d3 critical", "d3 all-clear"]
    );
}

#[test]
fn daemons_that_hear_each_other_only_through_the_monitor_send_one_page() {
    let deaf = |observer| Upset { observer, seconds: 5..300, what: Disturbance::Deaf };
    let script = disk_fills([1, 2, 3].map(deaf).into());
    assert_eq!(messages(&script), ["d2 warning", "d2 critical", "d2 all-clear"]);
}

#[test]
fn an_outage_long_after_the_last_one_pages_again_whoever_sent_the_first() {
    let sender_dies = Upset { observer: 2, seconds: 500..u64::MAX, what: Disturbance::Down };
    for upsets in [vec![], vec![sender_dies]] {
        let stages = vec![
            Stage { seconds: 10..70, cause: DiskFull, is_critical: true },
            Stage { seconds: 70..1_100, cause: DiskLow, is_critical: false },
            Stage { seconds: 1_100..1_160, cause: DiskFull, is_critical: true },
        ];
        let site = play(&Script { faults: vec![Fault { node: Some("n2"), stages }], upsets, lags: [0; 4] });

        let heard = Vec::from_iter(site.webhook.messages.iter().map(|it| (it.is_firing, it.severity)));
        assert_eq!(heard, [(true, Critical), (true, Warning), (true, Critical), (false, Critical)]);
        for receiver in [&site.alertmanager, &site.rules] {
            let pages = receiver.messages.iter().filter(|it| it.is_firing && it.severity == Critical);
            assert_eq!(pages.count(), 2, "{:?}", receiver.messages);
            assert!(!receiver.has_alerts());
        }
    }
}

#[test]
fn a_fault_that_shows_only_by_its_effect_gets_no_all_clear() {
    for cause in [Cpu, SlowDisk] {
        // After the first pause the cause is remembered, and hides the lag. The second pause is shorter than any cooling.
        let stages = vec![
            Stage { seconds: 10..60, cause, is_critical: false },
            Stage { seconds: 62..70, cause, is_critical: false },
            Stage { seconds: 70..85, cause: Lagging, is_critical: false },
            Stage { seconds: 108..160, cause, is_critical: false },
        ];
        let script =
            Script { faults: vec![Fault { node: Some("n2"), stages }], upsets: vec![], lags: [0; 4] };
        assert_eq!(messages(&script), ["d2 warning", "d2 all-clear"], "{cause:?}");
    }
}

#[test]
fn two_pages_keep_their_own_faults_when_a_restarted_monitor_takes_them_for_one() {
    let link = vec![
        Stage { seconds: 70..116, cause: Partition, is_critical: false },
        Stage { seconds: 132..134, cause: FaultyLink, is_critical: false },
    ];
    let disk = vec![Stage { seconds: 88..134, cause: DiskFull, is_critical: true }];
    let script = Script {
        faults: Vec::from([disk, link].map(|stages| Fault { node: Some("n3"), stages })),
        upsets: vec![Upset { observer: script::MONITOR, seconds: 86..130, what: Disturbance::Down }],
        lags: [2, 1, 2, 1],
    };
    // The second warning names the link's narrower cause.
    assert_eq!(
        messages(&script),
        ["d3 warning", "d3 critical", "d3 warning", "d3 all-clear", "d3 all-clear"]
    );
}
