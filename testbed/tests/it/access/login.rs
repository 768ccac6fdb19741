//! An operator's shell with `holdfast login`, on a site with TLS, tokens and a monitor that has its own authority.

use super::*;
use std::os::unix::fs::PermissionsExt;

const LOGIN: &str = "holdfast login --coordinators https://$NODE1 --ca ca.pem";

impl Guarded {
    /// Runs a line in a shell whose home is the site's folder. Returns the exit code and all output.
    fn shell(&self, line: &str) -> (i32, String) {
        let programs = self.binaries.path("holdfast").unwrap().with_file_name("");
        let addresses = [("NODE1", 0), ("NODE2", 1), ("NODE3", 2), ("MONITOR", 6), ("DAEMON", 7)]
            .map(|(name, at)| (name, format!("127.0.0.1:{}", self.ports.as_slice()[at])));
        let ended = Command::new("/bin/sh")
            .args(["-c", &format!("exec 2>&1; umask 077; {line}")])
            .current_dir(self.folder.path())
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"))
            .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
            .env("HOME", self.folder.path())
            .envs(addresses)
            .output()
            .unwrap();
        (ended.status.code().unwrap(), String::from_utf8_lossy(&ended.stdout).into_owned())
    }

    #[track_caller]
    fn shows(&self, line: &str, expected_code: i32, text: &str) {
        let (code, said) = self.shell(line);
        assert!(code == expected_code && said.contains(text), "{line}: exit code {code}: {said}");
    }

    fn soon_shows(&self, line: &str, text: &str) {
        let shown = wait::until(line, LIMIT, || async {
            let (_, said) = self.shell(line);
            if said.contains(text) { Ok(()) } else { Err(said) }
        });
        runtime().block_on(shown).unwrap();
    }

    fn start_with_config(&mut self, program: &'static str, config: &Value, flags: &[&str]) {
        let path = self.path(&format!("{program}.json"));
        std::fs::write(&path, config.to_string()).unwrap();
        self.start(program, program, &[&["--config", path.to_str().unwrap()], flags].concat());
    }
}

fn secure_site() -> Guarded {
    let mut site = Guarded::new();
    let [(ca, cert, key), (_, view_cert, view_key)] = ["", "view-"].map(|prefix| {
        let [ca, cert, key] = ["ca", "cert", "key"].map(|name| site.path(&format!("{prefix}{name}.pem")));
        let authority = Authority::new();
        std::fs::write(&ca, &authority.pem).unwrap();
        authority.write(&cert, &key);
        (ca, cert, key)
    });
    let (_, hash) = site.shell(&format!(
        "echo {SECRET} > jwt_secret; echo view-{SECRET} > view.token; echo open-sesame | holdfast hash-password"
    ));
    let keys = json!({
        "enable_tls": true, "cert_path": cert, "key_path": key, "ca_path": ca,
        "enable_auth": true, "auth_type": "jwt", "jwt_secret_file": site.path("jwt_secret"),
        "auth_users": [{"username": "ada", "role": "admin", "password_hash": hash.trim()}],
    });
    (0..3).for_each(|index| site.add_to_config(index, keys.clone()));
    site.start_nodes();
    let token = site.token("operator.token", &["--role", "operator"]);
    let urls = Vec::from_iter(site.places.iter().map(|place| format!("https://{}", place.address())));
    let [monitor, daemon] = [6, 7].map(|at| format!("127.0.0.1:{}", site.ports.as_slice()[at]));
    let config = json!({
        "nodes": urls, "listen": monitor, "token_file": token, "ca_path": ca,
        "enable_auth": true, "access_token_file": site.path("view.token"),
        "enable_tls": true, "cert_path": view_cert, "key_path": view_key,
    });
    site.start_with_config("monitor", &config, &["--interval", "0.3"]);
    let node =
        |it: &NodePlace| json!({"id": it.id, "host": "127.0.0.1", "port": it.port, "data_dir": it.data_dir});
    let config = json!({
        "nodes": Vec::from_iter(site.places.iter().map(node)), "recovery_dir": site.path("recovery"),
        "listen": daemon, "token_file": token,
        "enable_tls": true, "ca_path": ca, "cert_path": cert, "key_path": key,
    });
    site.start_with_config("recovery", &config, &["--daemon", "--interval", "1"]);
    let worker = site.token("worker.token", &["--role", "worker", "--worker-id", "w-17"]);
    let (worker, ca) = (worker.to_str().unwrap(), ca.to_str().unwrap());
    site.start(
        "worker",
        "holdfast",
        &["worker", "--coordinators", &urls[1], "--ca", ca, "--token-file", worker],
    );
    site
}

#[test]
fn one_login_serves_every_command() {
    let mut site = secure_site();
    variables_serve_every_command(&site);

    let profile = site.path(".config/holdfast/profile.json");
    site.shows(LOGIN, 2, "give --user NAME");
    site.shows(&format!("echo wrong | {LOGIN} --user ada"), 1, "password");
    assert!(!profile.exists());
    let login = format!("echo open-sesame | {LOGIN} --user ada --monitor https://$MONITOR");
    site.shows(&login, 0, "--monitor-ca FILE names its authority");
    let renewal =
        "echo open-sesame | holdfast login --monitor-ca view-ca.pem --monitor-token-file view.token";
    site.shows(renewal, 0, "logged in as ada (admin) until");
    // A login learns of a daemon only once the nodes report its check-in.
    site.soon_shows(renewal, "daemon        https://");
    assert_eq!(profile.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    for (line, text) in [
        ("holdfast status --json", r#""source": "monitor""#),
        ("holdfast report -o -", "<h1>Report: "),
        ("holdfast node verify $NODE3", "node-3 was checked"),
        ("holdfast health $NODE2/api/health/live", r#""status":"ok""#),
        ("holdfast repair pause", "automatic repair is paused"),
        ("holdfast workers --coordinators $NODE2", "w-17"),
        ("coordinator workers", "w-17"),
        ("echo true | holdfast submit --id-prefix one && holdfast tasks show on", "showing one"),
    ] {
        site.shows(&format!("cd / && {line}"), 0, text);
    }
    repair_passes_over_a_dead_daemon(&site, &profile);
    site.shows(
        "echo true | holdfast submit --id-prefix only && holdfast tasks show on",
        1,
        "several ids begin",
    );
    site.shows("holdfast tasks cancel onl", 1, "no task");
    site.shows("HOLDFAST_TOKEN=other holdfast workers", 1, "the token can't be read");
    tokens_go_to_no_other_address(&site);
    an_outdated_authority_file_is_named(&site);

    site.started[0].kill9();
    site.soon_shows("holdfast incidents", "node-1");
    site.shows("holdfast workers", 0, "w-17");
    let shortened = "$(holdfast incidents | awk '/node-1/ { print substr($NF, 1, length($NF) - 1); exit }')";
    site.shows(&format!("holdfast incidents show {shortened}"), 0, "\n# ");
    site.shows(
        "holdfast logout && holdfast workers --coordinators https://$NODE2 --ca ca.pem",
        1,
        "holdfast login",
    );
}

fn variables_serve_every_command(site: &Guarded) {
    let shell = "export HOLDFAST_COORDINATORS=https://$NODE1 HOLDFAST_CA=ca.pem HOLDFAST_TOKEN_FILE=operator.token \
        HOLDFAST_MONITOR=https://$MONITOR HOLDFAST_MONITOR_TOKEN_FILE=view.token HOLDFAST_RECOVERY=https://$DAEMON";
    site.soon_shows(&format!("{shell}; holdfast workers"), "w-17");
    site.soon_shows(&format!("{shell}; holdfast status --json"), r#""source": "daemons""#);
    for authority in ["HOLDFAST_MONITOR_CA", "HOLDFAST_CA", "SSL_CERT_FILE"] {
        site.soon_shows(&format!("{shell} {authority}=view-ca.pem; holdfast report -o -"), "<h1>Report: ");
    }
    site.shows(&format!("{shell}; holdfast node verify $NODE2"), 0, "node-2 was checked");
    site.shows(&format!("{shell}; holdfast repair resume"), 0, "repair");
}

fn an_outdated_authority_file_is_named(site: &Guarded) {
    std::fs::write(site.path("old-ca.pem"), Authority::new().pem).unwrap();
    let colleague = "export HOLDFAST_PROFILE=none HOLDFAST_COORDINATORS=https://$NODE1,https://$NODE2,https://$NODE3 \
        HOLDFAST_CA=old-ca.pem HOLDFAST_TOKEN_FILE=operator.token HOLDFAST_MONITOR=$DAEMON";

    for (command, heading) in [
        ("status", "does not trust the nodes' certificates"),
        ("doctor", "does not trust the nodes' certificates"),
        ("workers", ""),
    ] {
        let (code, said) = site.shell(&format!("{colleague}; holdfast {command}"));
        assert!(code != 0 && said.contains(heading), "{command}: {said}");
        assert!(
            said.contains("old-ca.pem, so that file may be outdated") && !said.contains("Renew"),
            "{said}"
        );
    }
}

/// Under another name, each program would accept the profile's token if it got it.
fn tokens_go_to_no_other_address(site: &Guarded) {
    let [node, monitor, daemon] =
        [1, 6, 7].map(|at| format!("https://localhost:{}", site.ports.as_slice()[at]));
    for line in [
        format!("holdfast workers --coordinators {node}"),
        format!("HOLDFAST_COORDINATORS={node},https://$NODE1 holdfast workers"),
        format!("holdfast node verify {node}"),
    ] {
        site.shows(&format!("{line} --ca ca.pem"), 1, "requires a token");
    }
    site.shows(&format!("holdfast login --coordinators {node} --ca ca.pem"), 2, "requires a login");
    site.shows(&format!("holdfast incidents --monitor {monitor} --ca view-ca.pem"), 2, "requires a token");
    site.shows(&format!("holdfast repair resume --recovery {daemon} --ca ca.pem"), 1, "login --recovery");
}

#[test]
fn a_renewal_that_hears_of_no_daemon_keeps_the_known_ones() {
    let mut site = Guarded::new();
    site.start_nodes();
    site.soon_shows("holdfast members --coordinators $NODE1", "node-3");
    site.shows("holdfast login --coordinators $NODE1", 0, "daemon        none");

    let path = site.path(".config/holdfast/profile.json");
    let read_profile = || serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap()).unwrap();
    let stopped_daemon = format!("https://127.0.0.1:{}", site.ports.as_slice()[7]);
    let mut profile = read_profile();
    profile["daemons"] = json!([stopped_daemon]);
    profile["members"] = json!([]);
    std::fs::write(&path, profile.to_string()).unwrap();

    site.shows("holdfast login", 0, &format!("daemon        {stopped_daemon}"));
    assert_ne!(read_profile()["members"], json!([]), "the renewal has not asked the cluster");
}

#[test]
fn a_broken_profile_is_named_and_no_other_file_is_taken_for_one() {
    let site = Guarded::new();
    site.shell("mkdir -p .config/holdfast && echo { | tee notes > .config/holdfast/profile.json");
    site.shows("holdfast status", 2, "profile.json");
    assert!(!site.shell("holdfast down").1.contains("profile"));
    site.shows("HOLDFAST_PROFILE=typo holdfast status", 2, "typo");
    site.shows("HOLDFAST_PROFILE=notes holdfast logout", 2, "not a valid profile");
    site.shows("holdfast logout && holdfast logout", 0, "you are not logged in");
}

fn repair_passes_over_a_dead_daemon(site: &Guarded, profile: &std::path::Path) {
    let (saved, closed) = (std::fs::read(profile).unwrap(), testbed::ports::Ports::take(1).unwrap());
    let dead = format!("https://127.0.0.1:{}", closed.as_slice()[0]);
    let mut changed: Value = serde_json::from_slice(&saved).unwrap();
    changed["daemons"].as_array_mut().unwrap().insert(0, json!(dead));
    std::fs::write(profile, changed.to_string()).unwrap();
    site.shows("holdfast repair status", 1, &format!("{dead}\nasking the recovery daemon at"));
    site.shows(&format!("holdfast repair status --recovery {dead}"), 2, "try --recovery");
    std::fs::write(profile, saved).unwrap();
}
