//! Ordinary set-ups: pipes, working directories, proxies, folders that can't be written, configs not yet loaded.

use crate::node_calls::{LIMIT, all_have, reports, submit};
use crate::operator::{Operator, calm_cluster, calm_nodes};
use axum::http::StatusCode;
use serde_json::{Value, json};
use testbed::wait;

#[tokio::test]
async fn a_dash_is_the_standard_stream_or_is_refused() {
    let cluster = calm_cluster(1).await;
    submit(&cluster, "kept").await;
    let operator = Operator::of(&cluster);
    for out in ["-", "/dev/stdout", "- --json"] {
        operator
            .run(&format!("coordinator backup --out {out} | gzip >backup.gz"))
            .await
            .exits(0)
            .says(&["bytes"]);
        assert!(operator.run("zcat backup.gz | tar -t").await.exits(0).text.starts_with("manifest.json"));
    }
    operator.run("coordinator backup verify - < <(zcat backup.gz)").await.exits(0).says(&["with 1 tasks"]);
    operator.write(
        "new.json",
        json!({"node_id": "n", "host": "127.0.0.1", "data_dir": "new", "enable_redundancy": false}),
    );
    operator
        .run("coordinator restore --backup - --config new.json < <(zcat backup.gz)")
        .await
        .exits(0)
        .says(&["restored 1 tasks"]);
    operator.run("holdfast doctor --output - | tar -tz").await.says(&["verdict.txt", "1 of 1 nodes respond"]);
    for line in [
        "holdfast status --token-file -",
        "holdfast token --role viewer --jwt-secret-file -",
        "holdfast down --data -",
        "coordinator --config -",
        "coordinator backup --folder -",
        "coordinator check-log -",
        r#"monitor --nodes "$NODE" --listen "$HOLDFAST_MONITOR" --output-dir -"#,
        "recovery --config -",
    ] {
        operator.run(line).await.exits(2).says(&["'-' is refused"]);
    }
    assert!(!cluster.folder().join("-").exists());
}

#[tokio::test]
async fn the_nightly_backup_deletes_only_its_own_clusters_oldest() {
    let ours = calm_cluster(1).await;
    let theirs = calm_cluster(1).await;
    let operator = Operator::of(&ours);
    let unit = include_str!("../../../deploy/systemd/holdfast-backup.service");
    let nightly = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    let nightly = nightly.replace("/var/backups/holdfast", "share").replace("--keep 14", "--keep 2");

    // The share has a backup of another cluster, one taken by hand, and one named by a clock that was far ahead.
    operator.run("mkdir share").await.exits(0);
    let of_theirs = format!("coordinator backup --coordinators {}", theirs.addresses()[0]);
    operator.run(&format!("{of_theirs} --out share/20200101T023000Z.tar")).await.exits(0);
    operator.run("coordinator backup --out share/0-by-hand.tar").await.exits(0);
    operator.run("coordinator backup --out share/20990101T023000Z.tar").await.exits(0);

    // A run is killed while it waits for a node that never answers.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let waiting = format!("{nightly} --coordinators {}", silent.local_addr().unwrap());
    let kill = "until ls share/*.part; do sleep 0.05; done; kill -9 $!; wait";
    operator.run(&format!("{waiting} & {kill}")).await.says(&[".tar.part"]);

    submit(&ours, "first").await;
    operator.run(&nightly).await.exits(0).says(&["deleted", ".tar.part", "verified: 1 tasks"]);
    submit(&ours, "second").await;
    operator.run(&nightly).await.exits(0).says(&["deleted share/20990101T023000Z.tar"]);

    let left = operator.run("ls share").await.says(&["20200101T023000Z.tar", "0-by-hand.tar"]).text;
    assert_eq!(left.lines().count(), 4, "{left}");
}

#[tokio::test]
async fn a_dash_as_the_log_file_is_standard_output() {
    let cluster = calm_nodes(1, "coordinator");
    cluster.configure(0, &json!({"log_file": "-"})).unwrap();
    let mut operator = Operator::of(&cluster);
    operator.start("node", "coordinator --config node.json >lines");
    operator.sees("cat lines", &["leader"]).await;
    assert!(!cluster.folder().join("-").exists());
}

#[tokio::test]
async fn without_a_quorum_a_survivors_copy_is_offered_and_marked() {
    let mut cluster = calm_cluster(3).await;
    submit(&cluster, "kept").await;
    all_have(&cluster, "kept").await;
    let operator = Operator::of(&cluster);
    let confirmed = operator.run("coordinator backup --allow-stale --out confirmed.tar").await.exits(0);
    assert!(!confirmed.text.contains("warning"), "{}", confirmed.text);
    [0, 2].into_iter().for_each(|node| cluster.kill9(node));
    reports(&cluster, 1, "/status/current_leader", Value::Null).await;
    let offer = ["without a quorum", "1 of 3 nodes answer", "--allow-stale to save the copy of node-2"];
    operator.run("coordinator backup --out stale.tar").await.exits(2).says(&offer);
    let mark = ["the copy of node-2 alone", "1 tasks"];
    operator.run("coordinator backup --allow-stale --out stale.tar").await.exits(0).says(&mark);
    operator.run("coordinator backup verify stale.tar").await.exits(0).says(&mark);
    cluster.kill9(1);
    let addresses = cluster.addresses().join(", ");
    operator
        .run("coordinator backup --out none.tar")
        .await
        .exits(2)
        .says(&[&addresses, "Connection refused"]);
}

#[tokio::test]
async fn data_beside_a_config_is_not_begun_afresh_in_another_directory() {
    let cluster = calm_nodes(1, "coordinator");
    cluster.configure(0, &json!({"data_dir": "data"})).unwrap();
    let mut operator = Operator::of(&cluster);
    operator.start("node", "coordinator --config node-1.json");
    submit(&cluster, "kept").await;
    operator.start_monitor(json!({"output_dir": "watched"}));
    let node =
        json!({"id": "node-1", "host": "127.0.0.1", "port": cluster.place(0).port, "data_dir": "data"});
    operator.write("recovery.json", json!({"nodes": [node], "recovery_dir": "recovery"}));
    operator.run("recovery --config recovery.json").await;
    operator
        .sees("ls -d watched/history.duckdb recovery/recovery.lock >/dev/null && echo both", &["both"])
        .await;
    let folder = cluster.folder().canonicalize().unwrap().display().to_string();
    for (line, name) in [
        ("coordinator --config ../node-1.json", "data"),
        ("monitor --config ../monitor.json", "watched"),
        ("recovery --config ../recovery.json", "recovery"),
    ] {
        let said = operator.run(&format!("mkdir -p elsewhere && cd elsewhere && {line}")).await;
        assert_ne!(
            said.says(&[&format!("{folder}/elsewhere/{name}"), &format!("the data is in {folder}/{name}")])
                .code,
            0
        );
    }
    assert_eq!(operator.run("ls elsewhere").await.text, "");
    let check = "cd elsewhere && coordinator --check-config --config ../node-1.json";
    operator.run(check).await.exits(0).says(&["warning", "the data is in"]);
    // Another node may share the config, and keep its data in its own working directory.
    let other = operator.run(&format!("export HOLDFAST_NODE_ID=other; {check}")).await.exits(0);
    assert!(!other.text.contains("the data is in"), "{}", other.text);
}

/// Serves this status for every request, and returns the server's address.
async fn refusing_server(status: StatusCode) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let echo = async move |uri: axum::http::Uri| (status, format!("no access to {}", uri.path()));
    tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(echo)).await });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_the_environments_proxy_names_the_proxy() {
    let mut cluster = calm_cluster(1).await;
    let mut operator = Operator::of(&cluster);
    let proxy = format!("http://{}", refusing_server(StatusCode::FORBIDDEN).await);
    operator.variables.extend(["http_proxy", "HTTP_PROXY"].map(|name| (name, proxy.clone())));
    operator.variables.extend(["no_proxy", "NO_PROXY"].map(|name| (name, String::new())));
    let named = format!("through the proxy {proxy}");
    for line in [
        "holdfast health node.invalid:1/api/health",
        "holdfast repair status --recovery daemon.invalid:1",
        "holdfast incidents list --monitor monitor.invalid:1",
        "holdfast status --monitor monitor.invalid:1",
        "coordinator backup --coordinators node.invalid:1 --out backup.tar",
    ] {
        operator.run(line).await.says(&[&named]);
    }
    let alerts = json!({"alertmanager_urls": ["http://alertmanager.invalid:1"]});
    operator
        .start_daemon(
            json!({"alerts": alerts, "recovery_options": {"auto_restart": true, "stop_grace_seconds": 1}}),
        )
        .await;
    cluster.stop_node(0).unwrap();
    operator.sees("holdfast repair status | grep alerted", &["403", &named]).await;
}

#[tokio::test]
async fn doctor_diagnoses_although_its_archive_can_not_be_written() {
    let cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    // Not even root can create a file in /proc.
    let elsewhere = format!("the collected data is in {}/holdfast-doctor-", cluster.folder().display());
    operator
        .run(r#"export TMPDIR="$PWD"; cd /proc && holdfast doctor"#)
        .await
        .says(&["1 of 1 nodes respond", &elsewhere]);
    operator
        .run("holdfast doctor --output /proc/a.tar.gz")
        .await
        .exits(2)
        .says(&["1 of 1 nodes respond", "/proc/a.tar.gz"]);
    operator
        .run("holdfast doctor --json --output missing/a.tar.gz")
        .await
        .exits(2)
        .says(&["\"verdict\"", "\"archive\": null"]);
}

#[tokio::test]
async fn a_list_of_addresses_may_have_any_usual_separator() {
    let cluster = calm_cluster(1).await;
    let operator = Operator::of(&cluster);
    for separator in [", ", " ", ";", "\n"] {
        let list = format!("{}{separator}{}", operator.closed_address(), cluster.place(0).address());
        operator
            .run(&format!("HOLDFAST_COORDINATORS='{list}' holdfast members"))
            .await
            .exits(0)
            .says(&["node-1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_in_the_path_of_a_url_is_never_shown() {
    let url = format!("http://{}/tenant/s3cret", refusing_server(StatusCode::FORBIDDEN).await);
    let mut cluster = calm_nodes(1, "coordinator");
    cluster.configure(0, &json!({"otlp_endpoint": url, "otlp_metrics_interval_seconds": 1})).unwrap();
    cluster.start_all().await.unwrap();
    let mut operator = Operator::of(&cluster);
    operator.start_monitor(json!({"prometheus": url}));
    let config: Value = wait::until("the config", LIMIT, || async {
        wait::get(&wait::http(), &cluster.place(0).url("/api/config")).await
    })
    .await
    .unwrap();
    let shown = [
        config.to_string(),
        operator.monitor_shows("/", &["/***"]).await,
        operator.monitor_shows("/api/cluster", &["monitor"]).await,
        operator.sees("cat logs/node-1.log monitor.log", &["403"]).await.text,
        operator.run(&format!("holdfast incidents list --monitor {url}")).await.exits(2).text,
        operator.run(&format!("holdfast status --monitor {url}")).await.text,
    ];
    for text in shown {
        assert!(!text.contains("s3cret"), "{text}");
    }
}

#[tokio::test]
async fn every_page_warns_of_a_config_that_the_next_start_would_refuse() {
    let cluster = calm_cluster(3).await;
    let mut operator = Operator::of(&cluster);
    operator.start_monitor(json!({}));
    (0..3).for_each(|node| cluster.configure(node, &json!({"log_levle": "INFO"})).unwrap());
    for page in ["/", "/runs"] {
        operator.monitor_shows(page, &["The next restart will fail on all nodes", "log_levle"]).await;
    }
    operator.run("holdfast doctor --no-archive").await.exits(1).says(&["would not start again", "log_levle"]);
    operator.run("sed -i /log_levle/s/levle/level/ node-[13].json").await.exits(0);
    operator.monitor_shows("/", &["The next restart will fail on node-2."]).await;
}

#[tokio::test]
async fn a_data_directory_that_is_a_dangling_link_is_named_and_founds_nothing() {
    let cluster = calm_nodes(1, "coordinator");
    cluster.configure(0, &json!({"data_dir": "link"})).unwrap();
    let operator = Operator::of(&cluster);
    let said = operator.run("ln -s unmounted link; coordinator --config node.json").await;
    assert_ne!(said.says(&["a link whose target is missing"]).code, 0);
    assert!(!cluster.folder().join("unmounted").exists());
}

#[tokio::test]
async fn restoring_one_node_of_three_warns_against_rolling_the_others_back() {
    let mut cluster = calm_cluster(3).await;
    let operator = Operator::of(&cluster);
    operator.run("coordinator backup --out backup.tar").await.exits(0);
    cluster.kill9(2);
    let restore = "coordinator restore --backup backup.tar --config node-3.json --quarantine-existing";
    operator.run(restore).await.exits(0).says(&["would roll them back", "empty data directory"]);
}
