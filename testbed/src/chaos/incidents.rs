//! `chaos incidents`: makes incidents on a whole cluster, each on a fresh one, and shows what an operator
//! hears: how many pages, how soon, for whom, and when it says that it is over.

use crate::incidents::pager::{Page, Pager};
use crate::incidents::scene::Scene;
use crate::incidents::{ALL, Incident};
use crate::{Error, observability, wait};
use clap::Args;
use comfy_table::{Table, presets};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long each incident lasts.
const LASTS: Duration = Duration::from_secs(330);
/// How long the last alert may take to be over, and people to hear it: rules look back for up to 10 minutes, and a group
/// speaks every 5.
const OVER_LIMIT: Duration = Duration::from_secs(960);
/// Calm before it, so that Prometheus has something to compare with.
const CALM: Duration = Duration::from_secs(60);

/// Which ones.
#[derive(Debug, Clone, Args)]
pub struct Arguments {
    /// Only these incidents
    #[arg(long, value_delimiter = ',', value_name = "NAME,…")]
    pub only: Vec<String>,
}

/// What came of one.
struct Outcome {
    incident: Incident,
    /// The alerts that fired, including those that notified no receiver.
    fired: BTreeSet<String>,
    pages: Vec<Page>,
}

/// The command.
pub async fn run(arguments: Arguments) -> Result<(), Error> {
    let names = ALL.map(|incident| incident.name);
    if let Some(other) = arguments.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(Error::Setting(format!("--only {other}: the incidents are {}", names.join(", "))));
    }
    let chosen = ALL
        .into_iter()
        .filter(|one| arguments.only.is_empty() || arguments.only.iter().any(|n| n == one.name));
    let mut outcomes = Vec::new();
    for incident in chosen {
        println!("{}: {}", incident.name, incident.what);
        outcomes.push(undergo(incident).await?);
    }
    println!("\n{}", table(&outcomes));
    Ok(())
}

async fn undergo(incident: Incident) -> Result<Outcome, Error> {
    let pager = Pager::start().await?;
    let scene = Scene::prepare(incident).await?;
    let (cluster, layout) = (&scene.cluster, scene.cluster.whole.layout());
    observability::write_files(layout, true, Some(pager.port))?;
    for process in cluster.whole.record()?.observability {
        process.signal(Signal::HUP);
    }
    tokio::time::sleep(CALM).await;
    let began = Instant::now();
    let happening = async {
        scene.happen(incident).await?;
        std::future::pending::<Result<(), Error>>().await
    };
    tokio::select! {
        failed = happening => failed?,
        () = tokio::time::sleep(LASTS) => {}
    }
    scene.end().await?;
    println!("  the cause is gone after {:.0} s", began.elapsed().as_secs_f64());
    let pages = || -> Vec<Page> {
        let messages = pager.messages();
        messages
            .iter()
            .map(|message| Page::of(message, message.at.saturating_duration_since(began).as_secs()))
            .collect()
    };
    let over = wait::until("people to hear that it is over", OVER_LIMIT, || async {
        let firing: Vec<String> = cluster
            .prometheus
            .alerts()
            .await?
            .into_iter()
            .filter(|alert| alert.firing)
            .map(|alert| alert.name)
            .collect();
        let told = pages();
        let open = told.iter().filter(|page| !page.resolved).count()
            > told.iter().filter(|page| page.resolved).count();
        let left: Vec<&String> = firing.iter().filter(|name| *name != "HoldfastWatchdog").collect();
        if left.is_empty() && !open { Ok(()) } else { Err(format!("{left:?}")) }
    });
    if let Err(error) = over.await {
        println!("  {error}");
    }
    let pages = pages();
    pages.iter().for_each(|page| println!("  {page}"));
    let http = |why| Error::Http { address: "Prometheus".into(), why };
    let asked =
        format!("count_over_time(ALERTS{{alertstate=\"firing\"}}[{}s])", began.elapsed().as_secs() + 1);
    let fired = cluster.prometheus.query(&asked).await.map_err(http)?;
    let mut fired: BTreeSet<String> =
        fired.into_iter().filter_map(|mut series| series.labels.remove("alertname")).collect();
    fired.remove("HoldfastWatchdog");
    Ok(Outcome { incident, fired, pages })
}

fn table(outcomes: &[Outcome]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN);
    table.set_header([
        "incident",
        "alerts that fired",
        "pages",
        "first page",
        "for",
        "severity",
        "text",
        "over",
    ]);
    for Outcome { incident, fired, pages } in outcomes {
        let (over, pages): (Vec<&Page>, Vec<&Page>) = pages.iter().partition(|page| page.resolved);
        let time = |page: &&Page| format!("{}:{:02}", page.at_s / 60, page.at_s % 60);
        let first = pages.first();
        table.add_row([
            incident.what.to_owned(),
            fired.iter().map(|name| name.trim_start_matches("Holdfast")).collect::<Vec<_>>().join(", "),
            pages.len().to_string(),
            first.map(time).unwrap_or_default(),
            first.map(|page| page.to.clone()).unwrap_or_default(),
            first.map(|page| page.severity.clone()).unwrap_or_default(),
            pages.iter().map(|page| page.text.clone()).collect::<Vec<_>>().join("; "),
            over.last().map(time).unwrap_or_default(),
        ]);
    }
    table
}
