//! The standard `OTEL_*` variables, as the programs obey them.

use super::*;

/// Starts a monitor that watches `cluster` and exports to `collector`.
pub fn monitor(cluster: &Cluster, collector: &Collector, log: &str, more: &[(&str, &str)]) -> ChildProcess {
    let arguments = ["--interval", "1", "--listen", "127.0.0.1:0", "--nodes", &cluster.addresses()[0]];
    let common =
        [("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url.as_str()), ("OTEL_BLRP_SCHEDULE_DELAY", "50")];
    let environment: Vec<_> =
        common.iter().chain(more).map(|&(name, value)| (name.into(), value.into())).collect();
    let (program, log) = (Binaries::find().unwrap().path("monitor").unwrap(), cluster.folder().join(log));
    let arguments = arguments.map(str::to_owned);
    ChildProcess::spawn_with("monitor", &program, &arguments, &environment, &log, Lifetime::WithParent)
        .unwrap()
}

#[test]
fn programs_with_equal_settings_have_different_ids_and_the_users_names_win() {
    let Some(python) = python() else { return };
    runtime().block_on(async {
        let cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
        let collector = Collector::start(&python, cluster.folder()).await;
        let named =
            [("OTEL_SERVICE_NAME", "mine"), ("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=rack%201")];
        let mut monitors = [("a.log", &[][..]), ("b.log", &[]), ("c.log", &named)]
            .map(|(log, variables)| monitor(&cluster, &collector, log, variables));
        let look = |seen: &Seen| {
            let starts =
                seen.list("logs").iter().filter(|line| text(line, "body").contains("cluster view at"));
            let names = |line: &Value| {
                ["service.name", "service.instance.id"].map(|key| text(&line["resource"], key))
            };
            let names: Vec<_> = starts.map(names).collect();
            if names.len() == 3 { Ok(BTreeSet::from_iter(names)) } else { Err(format!("{names:?}")) }
        };
        let names = collector.until(&wait::http(), "the first line of each monitor", look).await;
        assert!(names.len() == 3 && names.contains(&["mine", "rack 1"].map(str::to_owned)), "{names:?}");
        monitors.iter_mut().for_each(|monitor| monitor.kill9());
    });
}

#[test]
fn a_node_obeys_the_variables_and_names_those_that_it_can_not() {
    let Some(python) = python() else { return };
    runtime().block_on(async {
        let mut cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
        let collector = Collector::start(&python, cluster.folder()).await;
        cluster.configure(0, &json!({"enable_redundancy": false, "peers": []})).unwrap();
        for (name, value) in [
            // The path of Prometheus's own receiver.
            ("OTEL_EXPORTER_OTLP_ENDPOINT", format!("{}/api/v1/otlp", collector.url).as_str()),
            ("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", format!("{}/own/v1/logs", collector.url).as_str()),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
            ("OTEL_EXPORTER_OTLP_LOGS_COMPRESSION", "none"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Basic%20abc"),
            ("OTEL_TRACES_SAMPLER", "always_on"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "200"),
            ("OTEL_RESOURCE_ATTRIBUTES", "holdfast.cluster.id=staging"),
            ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "/etc/key"),
        ] {
            cluster.set_environment(0, name, value);
        }
        cluster.start_all().await.unwrap();
        let log = std::fs::read_to_string(&cluster.place(0).log_file).unwrap();
        let ignored: Vec<&str> = log.lines().filter(|line| line.contains("is ignored")).collect();
        assert!(ignored.len() == 1 && ignored[0].contains("OTEL_EXPORTER_OTLP_CLIENT_KEY"), "{ignored:?}");
        let http = wait::http();
        submit(&http, &cluster.place(0).url(""), "t", Some(traceparent(TRACE, false))).await;
        let look = |seen: &Seen| {
            let trace = seen.trace(TRACE);
            let span = trace.one("POST /api/tasks", &cluster.place(0).id, |_| true)?;
            assert_eq!(span["resource"]["holdfast.cluster.id"], "staging");
            for (path, encoding) in [
                ("/api/v1/otlp/v1/traces", Some("gzip")),
                ("/api/v1/otlp/v1/metrics", Some("gzip")),
                ("/own/v1/logs", None),
            ] {
                let request =
                    json!({"path": path, "content-encoding": encoding, "authorization": "Basic abc"});
                if !seen.list("requests").contains(&request) {
                    return Err(format!("no {request} in {:?}", seen.list("requests")));
                }
            }
            Ok(())
        };
        collector.until(&http, "all three signals", look).await;
    });
}
