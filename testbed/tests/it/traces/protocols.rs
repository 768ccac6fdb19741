//! The export by gRPC and with client certificates, and the way from a slow write to its trace.

use super::*;
use crate::access::Authority;

/// A collector with every protocol, and the files of a client that it trusts.
struct Protocols {
    collector: Collector,
    /// Its port for each of `grpc`, `grpcs` and `https`.
    ports: BTreeMap<String, String>,
    /// The authority's certificate, and the client's certificate and key.
    files: [String; 3],
}

impl Protocols {
    async fn start(python: &Path, folder: &Path) -> Protocols {
        let [ca, certificate, key] = ["ca.pem", "tls.crt", "tls.key"].map(|name| folder.join(name));
        let authority = Authority::named("the collector's authority");
        std::fs::write(&ca, &authority.pem).unwrap();
        authority.write(&certificate, &key);

        let collector = Collector::run(python, folder, "every_protocol.py", &[&ca, &certificate, &key]).await;
        let printed = std::fs::read_to_string(folder.join("collector.log")).unwrap();
        let ports = printed.lines().filter_map(|line| line.split_once(' '));
        Protocols {
            collector,
            ports: ports.map(|(protocol, port)| (protocol.to_owned(), port.to_owned())).collect(),
            files: [ca, certificate, key].map(|path| path.display().to_string()),
        }
    }

    fn address(&self, protocol: &str) -> String {
        format!("127.0.0.1:{}", self.ports[protocol])
    }
}

#[test]
fn a_slow_write_has_a_line_a_trace_and_an_exemplar_which_all_arrive_by_grpc() {
    let Some(python) = python() else { return };
    runtime().block_on(async {
        let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
        let protocols = Protocols::start(&python, cluster.folder()).await;
        for index in 0..3 {
            // The leader must outlast the pause of its followers.
            cluster
                .configure(index, &json!({"election_timeout_min": 4_000, "election_timeout_max": 6_000}))
                .unwrap();
            for (name, value) in [
                ("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", protocols.address("grpc")).as_str()),
                ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
                ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
                ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20abc"),
                ("OTEL_METRIC_EXPORT_INTERVAL", "1000"),
            ] {
                cluster.set_environment(index, name, value);
            }
        }
        cluster.start_all().await.unwrap();
        let leader = cluster.leader(READY_LIMIT).await.unwrap();
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        let http = crate::patient_http();

        // On a busy machine, a write of the start may have been slow and used up the one line in ten seconds.
        let mut number = 0;
        let line = loop {
            number += 1;
            assert!(number < 60, "no line about a slow write: {}", cluster.log_tails(20));
            assert!(followers.iter().all(|follower| cluster.pause(*follower)));
            let resume = async {
                tokio::time::sleep(Duration::from_millis(700)).await;
                assert!(followers.iter().all(|follower| cluster.resume(*follower)));
            };
            let (url, id) = (cluster.place(leader).url(""), format!("slow-{number}"));
            tokio::join!(submit(&http, &url, &id, Some(traceparent(TRACE, true))), resume);

            let seen = protocols.collector.seen(&http).await.unwrap();
            let is_its_line = |line: &&Value| line["body"] == "a write was slow" && line["trace_id"] == TRACE;
            if let Some(line) = seen.list("logs").iter().find(is_its_line) {
                break line["attributes"].clone();
            }
        };
        assert!(line["replication_ms"].as_u64().is_some_and(|ms| ms >= 100), "{line}");
        assert!(
            followers.iter().any(|follower| line["slowest_peer"] == cluster.place(*follower).id),
            "{line}"
        );

        let look = |seen: &Seen| {
            for name in [
                "http.server.request.duration",
                "holdfast.raft.proposal.duration",
                "holdfast.log.sync.duration",
            ] {
                let leads_to_trace =
                    |metric: &&Value| metric["name"] == name && metric["exemplars"] == json!([TRACE]);
                seen.list("metrics").iter().find(leads_to_trace).ok_or(format!("no exemplar in {name}"))?;
            }
            assert!(
                seen.list("requests")
                    .iter()
                    .all(|it| it["grpc"].is_string() && it["authorization"] == "Basic abc")
            );
            let names = seen.trace(TRACE).names();
            if names.contains("raft.commit") { Ok(()) } else { Err(names) }
        };
        protocols.collector.until(&http, "the exemplars and their trace", look).await;
    });
}

#[test]
fn a_collector_with_mutual_tls_hears_only_those_with_a_certificate() {
    let Some(python) = python() else { return };
    runtime().block_on(async {
        let cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
        let protocols = Protocols::start(&python, cluster.folder()).await;
        let [ca, certificate, key] = protocols.files.each_ref().map(String::as_str);
        let by_https = format!("https://{}", protocols.address("https"));
        let by_grpcs = protocols.address("grpcs");

        let start = |name: &str, endpoint: &str, protocol: &str, key: &str, token: &str| {
            let variables = [
                ("OTEL_SERVICE_NAME", name),
                ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint),
                ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
                ("OTEL_EXPORTER_OTLP_CERTIFICATE", ca),
                ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", certificate),
                ("OTEL_EXPORTER_OTLP_CLIENT_KEY", key),
                ("OTEL_EXPORTER_OTLP_HEADERS", &format!("authorization={token}")),
            ];
            variables::monitor(&cluster, &protocols.collector, &format!("{name}.log"), &variables)
        };
        let mut monitors = [
            start("by-https", &by_https, "http/protobuf", key, "right"),
            start("by-grpc", &by_grpcs, "grpc", key, "right"),
            start("without-key", &by_grpcs, "grpc", "", "right"),
            start("refused", &by_grpcs, "grpc", key, "wrong"),
        ];

        for (name, complaint) in
            [("without-key", "failed: gRPC: "), ("refused", "answered Unauthenticated by gRPC")]
        {
            let look = || async {
                let log =
                    std::fs::read_to_string(cluster.folder().join(format!("{name}.log"))).unwrap_or_default();
                if log.contains(complaint) { Ok(()) } else { Err(log) }
            };
            wait::until(&format!("{name} to say why it can't export"), LIMIT, look).await.unwrap();
        }
        let look = |seen: &Seen| {
            let heard = BTreeSet::from_iter(
                seen.list("logs").iter().map(|line| text(&line["resource"], "service.name")),
            );
            if heard.iter().eq(["by-grpc", "by-https"]) { Ok(()) } else { Err(format!("{heard:?}")) }
        };
        protocols.collector.until(&wait::http(), "the two monitors with a certificate", look).await;
        monitors.iter_mut().for_each(ChildProcess::kill9);
    });
}
