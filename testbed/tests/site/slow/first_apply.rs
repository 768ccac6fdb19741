//! A site that would not come up is refused before anything changes, and the printed remedy makes it work.

use crate::lab::{APPLY, Lab, manual};

const ALIASES: &str =
    r"for host in a b c; do printf 'Host n%s\n HostName %s.example\n' $host $host; done >>.ssh/config";
const PROXY: &str = "export https_proxy=http://127.0.0.1:9";
/// A certificate as a team's own authority would issue it.
const TEAM_CERTIFICATE: &str =
    "cd prod; new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90'
$new -subj /CN=team -keyout ../team.key -out team-ca.pem
$new -subj /CN=ops.example -CA team-ca.pem -CAkey ../team.key -keyout ops.key -out ops.pem \
    -addext subjectAltName=DNS:ops.example -addext basicConstraints=CA:FALSE";

fn assert_untouched(lab: &Lab) {
    for host in ["a", "b", "c", "ops", "w1"] {
        lab.root(host, "test ! -e /var/lib/holdfast/site.json; test ! -e /etc/holdfast/site");
    }
}

/// A colleague with a profile of her own.
fn as_ann(script: &str) -> String {
    format!("mkdir -p ann; cp prod/client/*-ca.pem ann; cd ann; export XDG_CONFIG_HOME=$PWD; {script}")
}

fn a_user_comes_and_goes(lab: &Lab) {
    let [add, remove] = Vec::from_iter(manual("Users").lines())[..] else {
        panic!("the manual has two commands")
    };

    let added = lab.ok(&format!("echo her-password | {add}"));
    let login = added.lines().find(|line| line.contains("holdfast login")).unwrap();
    lab.ok(&as_ann(&format!("echo her-password | {login}; holdfast incidents; holdfast workers")));

    lab.ok(remove);
    lab.refused(&as_ann("holdfast workers"), &["not in this node's `auth_users`"]);
    lab.refused(&as_ann("holdfast incidents"), &["requires a token"]);
}

#[tokio::test]
async fn aliases_a_proxy_and_another_teams_prometheus_are_refused_and_their_remedies_work() {
    let Some(lab) = Lab::start().await else { return };
    let theirs = "ARGS=\"--storage.tsdb.retention.time=2y\"\n";
    lab.hosts["ops"].write("/etc/default/prometheus", theirs).unwrap();
    lab.ok(ALIASES);
    lab.ok(
        "holdfast site init prod --nodes na nb nc --monitor ops.example --workers w1.example --prometheus",
    );

    lab.refused(APPLY, &["ops.example: its prometheus may serve others", "\"prometheus\": false"]);
    lab.edit("prod/site.json", "it['prometheus'] = False");
    lab.edit("prod/receivers.json", "it['webhook'] = it['people']; it['webhook-format'] = 'alertmanager'");

    lab.refused(APPLY, &["na: the name has no IPv4 address on", "w1.example", "~/.ssh/config"]);
    assert_untouched(&lab);

    // Without the check, the nodes start and never find each other.
    lab.refused(&format!("{APPLY} --no-network-check --timeout-seconds 10"), &["timed out"]);
    lab.edit("prod/site.json", "it['nodes'] = ['a.example', 'b.example', 'c.example']");

    let refusal = lab.run(&format!("{PROXY}; {APPLY}")).unwrap_err();
    let remedy = refusal.lines().find(|line| line.contains("export no_proxy")).unwrap();
    assert!(lab.ok(&format!("{PROXY}; {remedy}; {APPLY}")).contains("1 of 1 worker ran a task"));
    lab.ok("holdfast drill page");
    assert_eq!(lab.root("ops", "cat /etc/default/prometheus"), theirs);

    a_user_comes_and_goes(&lab);

    lab.ok(TEAM_CERTIFICATE);
    let files = "dict(cert_path='ops.pem', key_path='ops.key', ca_path='team-ca.pem')";
    lab.edit("prod/site.json", &format!("it['monitor_certificate'] = {files}"));
    assert!(lab.ok(APPLY).contains("The monitor gets another authority"));
    lab.ok("curl -sSf --cacert prod/team-ca.pem https://ops.example:8090/api/health; holdfast incidents");
    assert_eq!(lab.pages(), "");
}
