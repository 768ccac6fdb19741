//! The monitor's history with its default retention filled for five nodes: its size, its queries and its salvage.
//!
//! `cargo run --release --workspace --example full_history [SCALE]`. The file has two hours of samples, a day of 10 s,
//! 14 days of minutes and 400 days of hours, for every metric of every node and pair, and 500,000 log lines.
//! SCALE, a fraction, shortens each of these.

use anyhow::Context;
use duckdb::Connection;
use jiff::{SignedDuration, Timestamp};
use monitor::history::metric::{self, Scope};
use monitor::history::{Export, History, LineFilter, PeriodLimits, Query, Settings, tier};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

const NODES: usize = 5;
const WEEK_SECONDS: i64 = 7 * 86_400;

fn main() -> anyhow::Result<()> {
    let scale =
        std::env::args().nth(1).map_or(Ok(1.0), |text| text.parse()).context("SCALE is not a number")?;
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("history.duckdb");
    let now = Timestamp::from_second(Timestamp::now().as_second() / 3_600 * 3_600)?;
    History::open(Some(&path), &Settings::default())?.close();
    let began = Instant::now();
    let rows = fill(&path, now, scale)?;
    println!("made {rows} rows in {:.1} s", began.elapsed().as_secs_f64());
    // The fill's memory does not count towards the peak.
    std::fs::write("/proc/self/clear_refs", "5").context("can't reset the peak of memory")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let history = time("open", async { History::open(Some(&path), &Settings::default()) }).await?;
        ask_for_charts(&history, now).await?;
        ask_for_lines(&history, now).await?;
        let (day, file) = (now - SignedDuration::from_hours(24), path.with_extension("parquet"));
        time("export of a day", history.export(Export::Samples, day, now, file)).await?;
        history.close();
        salvage(&path, now).await
    })
}

/// Prints how long a step took, and the peak of memory so far.
async fn time<T>(what: &str, step: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let outcome = step.await;
    let peak_kib =
        procfs::process::Process::myself().and_then(|own| own.status()).ok().and_then(|own| own.vmhwm);
    println!("{what}: {} ms; peak memory {} MiB", began.elapsed().as_millis(), peak_kib.unwrap_or(0) >> 10);
    outcome
}

async fn ask_for_lines(history: &History, now: Timestamp) -> anyhow::Result<()> {
    for (what, text) in [("the newest log lines", ""), ("a search of all log lines", "task=build-77")] {
        let lines = time(what, history.log_lines(lines_with(text, now))).await?;
        anyhow::ensure!(!lines.is_empty(), "{what}: none was found");
    }
    let week = (now - SignedDuration::from_secs(WEEK_SECONDS), now);
    time("a week's report", history.period(week, Vec::new(), PeriodLimits { stories: 10, rows: 200 }))
        .await?;
    Ok(())
}

fn lines_with(text: &str, to: Timestamp) -> LineFilter {
    let (from, source) = (Timestamp::UNIX_EPOCH, String::new());
    LineFilter { from, to, levels: &["INFO", "WARN"], source, text: text.into(), limit: 1_000 }
}

/// Damages a sector near the end of the file, where the log lines are, and has a search find it.
async fn salvage(path: &Path, now: Timestamp) -> anyhow::Result<()> {
    let file = std::fs::File::options().write(true).open(path)?;
    file.write_all_at(&[0x55; 512], file.metadata()?.len() / 100 * 96)?;
    let salvaged = time("salvage after a bad sector", async {
        let history = History::open(Some(path), &Settings::default())?;
        let _ = history.log_lines(lines_with("in no line", now)).await;
        history.close();
        anyhow::Ok(history.status())
    });
    let status = salvaged.await?;
    println!("{}", status.salvage.or(status.error).unwrap_or("the search did not read that sector".into()));
    Ok(())
}

/// Metric, node and peer of every series.
fn series() -> Vec<(&'static str, Option<String>, Option<String>)> {
    let name = |n: usize| Some(format!("node-{n}"));
    let mut series = Vec::new();
    for metric in metric::ALL {
        match metric.scope {
            Scope::Cluster | Scope::Monitor | Scope::Pool => series.push((metric.name, None, None)),
            Scope::Node => series.extend((1..=NODES).map(|n| (metric.name, name(n), None))),
            Scope::Peer => {
                for from in 1..=NODES {
                    let others = (1..=NODES).filter(|to| *to != from);
                    series.extend(others.map(|to| (metric.name, name(from), name(to))));
                }
            }
        }
    }
    series
}

fn fill(path: &Path, now: Timestamp, scale: f64) -> anyhow::Result<u64> {
    let connection = Connection::open(path)?;
    let series = series();
    for (id, (metric, node, peer)) in series.iter().enumerate() {
        let row = duckdb::params![id as u32 + 1, metric, node, peer];
        connection.execute("INSERT INTO series VALUES (?, ?, ?, ?)", row)?;
    }
    connection.execute("INSERT INTO names VALUES (1, 'node-1')", [])?;
    let settings = Settings::default();
    let to_ms = now.as_millisecond();
    let mut total = 0;
    for tier in 0..tier::COUNT {
        let width_ms = tier::SECONDS[tier] as i64 * 1_000;
        let from_ms = to_ms - tier::complete_to(tier, (settings.age_ms(tier) as f64 * scale) as i64);
        let value = "100 + 50 * sin(t / 1e7 + s) + 10 * random()";
        let figures = match tier {
            0 => value.to_owned(),
            _ => format!("{value}, {value} + 20, ({value}) * 10, 10, {value}"),
        };
        let sql = format!(
            "INSERT INTO {} SELECT t, s, {figures} FROM (SELECT {from_ms} + n // {count} * {width_ms} AS t,
             1 + n % {count} AS s FROM range({count} * {steps}) a(n))",
            tier::table(tier),
            count = series.len(),
            steps = (to_ms - from_ms) / width_ms,
        );
        total += connection.execute(&sql, [])?;
        if tier > 0 {
            let row = format!("INSERT INTO tiers VALUES ({tier}, {from_ms}, {to_ms})");
            connection.execute(&row, [])?;
        }
    }
    let lines = ((settings.max_rows / 40) as f64 * scale) as u64;
    let sql = format!(
        r#"INSERT INTO log_lines SELECT t, concat('{{"node":"node-', 1 + n % {NODES}, '","seq":', n, ',"at":"',
            strftime(make_timestamp_ms(t), '%Y-%m-%dT%H:%M:%SZ'), '","level":"', if(n % 20 = 0, 'WARN', 'INFO'),
            '","target":"coordinator_services::dispatch","message":"a lease has expired","fields":{{"task":"build-',
            n, '","detail":"', sha256(n::TEXT), sha256(t::TEXT), '"}}}}')
        FROM (SELECT n, {to_ms} - ({lines} - n) * 5000 AS t FROM range({lines}) a(n))"#
    );
    total += connection.execute(&sql, [])?;
    connection.execute_batch("CHECKPOINT")?;
    Ok(total as u64)
}

async fn ask_for_charts(history: &History, now: Timestamp) -> anyhow::Result<()> {
    let status = history.status();
    println!("{} series, {} rows, {} MiB", status.series, status.rows, status.file_bytes >> 20);
    let questions: [(&str, &[&str], i64, u64); 7] = [
        ("400 days, one metric of all nodes", &["writes"], 400 * 86_400, 600),
        ("a week, one metric of all nodes", &["writes"], WEEK_SECONDS, 600),
        (
            "a week, six metrics of all nodes",
            &["writes", "reads", "commit_p50", "commit_p99", "lag", "cpu"],
            WEEK_SECONDS,
            600,
        ),
        ("a week, round trips of all pairs", &["rtt"], WEEK_SECONDS, 600),
        (
            "a day, six metrics of all nodes",
            &["writes", "reads", "commit_p50", "commit_p99", "lag", "cpu"],
            86_400,
            600,
        ),
        (
            "an hour, six metrics of all nodes",
            &["writes", "reads", "commit_p50", "commit_p99", "lag", "cpu"],
            3_600,
            600,
        ),
        ("fifteen minutes, one metric, each second", &["writes"], 900, 900),
    ];
    for (what, names, seconds, points) in questions {
        let metrics = names.iter().map(|name| metric::named(name).context("no such metric"));
        let metrics: Vec<_> = metrics.collect::<anyhow::Result<_>>()?;
        let from = now - SignedDuration::from_secs(seconds);
        let step_seconds = monitor::history::query::fitting_step(seconds as u64, points);
        let mut took_ms = Vec::new();
        let mut found = 0;
        for _ in 0..5 {
            let query =
                Query::new(metrics.clone(), None, from, now, step_seconds).map_err(anyhow::Error::msg)?;
            let began = Instant::now();
            let answer = history.query(query).await?;
            took_ms.push(began.elapsed().as_secs_f64() * 1_000.0);
            found = answer.series.iter().map(|s| s.points.len()).sum();
        }
        let first_ms = took_ms[0];
        took_ms.sort_by(f64::total_cmp);
        println!(
            "{what}: {found} points, first {first_ms:.0} ms, median {:.0} ms, worst {:.0} ms",
            took_ms[2], took_ms[4]
        );
    }
    Ok(())
}
