//! IO: the running monitor. It polls the nodes in rounds, serves the pages, and closes everything at shutdown.

use crate::access::{Gate, GateError};
use crate::audit_feed;
use crate::config::MonitorConfig;
use crate::history::prometheus::Server;
use crate::history::{History, HistoryError};
use crate::http;
use crate::http::view::{self, CoordinatorReader};
use crate::journal::{Journal, JournalError};
use crate::last_lines;
use crate::metrics::MetricsError;
use crate::pages::Range;
use crate::rounds;
use crate::shared::Shared;
use listener::connections::{self, Limit};
use listener::tls::{Tls, TlsError};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use triage::Scraper;
use triage::evidence::client_probe::ClientProber;
use triage::evidence::scrape::ScraperError;

/// How long open connections may take to end.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(3);
/// The most connections at once. Each open browser page uses one for its event stream.
const MAX_CONNECTIONS: usize = 512;

/// Why the monitor does not run.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// The address can't be listened on.
    #[error("can't listen on {address}: {why}{}", listen_hint(.why))]
    Listen {
        address: SocketAddr,
        /// The system's error. It is part of the message, so it is not also the `source`.
        why: std::io::Error,
    },
    /// The web server failed.
    #[error("the web server failed")]
    Serve(#[source] std::io::Error),
    /// The output directory can't be used.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The access control can't be set up.
    #[error(transparent)]
    Gate(#[from] GateError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The history's database can't be opened.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// The HTTP client can't be set up.
    #[error(transparent)]
    Scraper(#[from] ScraperError),
    /// The metrics can't be set up.
    #[error(transparent)]
    Metrics(#[from] MetricsError),
}

/// Advice for an error from binding the port, as the end of a sentence. It is empty for other errors.
fn listen_hint(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => "; another process has the port: stop it, or give another --listen",
        std::io::ErrorKind::PermissionDenied => "; take a port above 1023, or give the right to bind it",
        _ => "",
    }
}

/// A monitor that is bound to its port but is not running yet.
#[derive(Debug)]
pub struct Service {
    config: MonitorConfig,
    listener: TcpListener,
    /// Fetches the nodes' reports in each round.
    scraper: Scraper,
    /// Probes the address in `client_url`.
    client_prober: Option<ClientProber>,
    /// Fetches the data for a page from the nodes.
    reader: CoordinatorReader,
    /// Writes the files in the output directory. `None` if there is no such directory.
    journal: Option<Journal>,
    history: History,
    /// Decides which requests may see the pages.
    gate: Gate,
    tls: Option<Arc<Tls>>,
}

impl Service {
    /// Binds the port, and opens the files that the config names. So a wrong config fails here, before the monitor runs.
    pub async fn bind(mut config: MonitorConfig) -> Result<Self, ServiceError> {
        let address = config.listen;
        let host = address.ip().to_string();
        let listener = listener::bind::listen_when_possible(Some(&host), address.port(), "listen")
            .await
            .map_err(|why| ServiceError::Listen { address, why })?;

        let access = client::http::Access::from_flags(config.token_file.as_deref(), config.ca.as_deref())
            .map_err(ScraperError::from)?;
        let reader = CoordinatorReader::new(access.clone(), config.secure)?;
        let prober_of = |url: &str| ClientProber::new(url, access.clone(), config.timeout);
        let client_prober = config.client_url.as_deref().map(prober_of).transpose()?;
        let scraper = Scraper::with_access(config.nodes.clone(), config.timeout, access, config.secure)?
            .listening_for_goodbyes()?;

        let journal = config.output_dir.as_deref().map(Journal::open).transpose()?;
        let history_file = config.output_dir.as_deref().map(|folder| folder.join(crate::history::FILE));
        let mut history = History::open(history_file.as_deref(), &config.history)?;
        if let Some(server) = &config.prometheus {
            let ca = server.ca_path.as_deref().or(config.ca.as_deref());
            let prometheus_access = client::http::Access::load(server.token_file.as_deref(), None, ca)
                .map_err(ScraperError::from)?;
            history = history.with_server(Server::new(&server.url, &server.selector, prometheus_access)?);
        }

        let tls = match (&config.access.cert_path, &config.access.key_path) {
            (Some(cert), Some(key)) if config.access.enable_tls => {
                Some(Tls::load(cert.clone(), key.clone())?)
            }
            _ => None,
        };

        // The gate must accept the host names under which browsers reach this monitor: the one in `links.cluster_view`,
        // and those in the certificate.
        let linked = config.links.cluster_view.as_ref().and_then(|url| reqwest::Url::parse(url).ok());
        config.access.host_names.extend(linked.and_then(|url| url.domain().map(str::to_owned)));
        config.access.host_names.extend(tls.iter().flat_map(|tls| tls.names()));
        let gate = Gate::new(&config.access)?;

        if !address.ip().is_loopback() && gate.is_open() {
            program::passing!(warn, %address, "anyone who can reach this port can read every page: set `enable_auth`, or listen on 127.0.0.1");
        }
        Ok(Service { config, listener, scraper, client_prober, reader, journal, history, gate, tls })
    }

    pub fn address(&self) -> Result<SocketAddr, ServiceError> {
        self.listener.local_addr().map_err(ServiceError::Serve)
    }

    /// Watches the cluster and serves the pages until `end` is cancelled.
    pub async fn run(self, end: CancellationToken) -> Result<(), ServiceError> {
        let Service { config, listener, scraper, client_prober, reader, mut journal, history, gate, tls } =
            self;
        let began = jiff::Timestamp::now();
        let actions = crate::actions::Actions::new(&config)?;
        let shared = Shared::new(&config, history.clone(), gate, reader, actions, end.clone())?;
        shared.metrics.show_links(&config.links);
        if let Some(tls) = &tls {
            shared.metrics.show_certificate(tls.clone());
        }

        // However this function exits, nothing it started keeps running.
        let _guard = end.clone().drop_guard();
        let app = http::router(shared.clone());
        let tls = tls.map(|tls| tls.start(end.clone()));
        let limit = Limit::new(MAX_CONNECTIONS);
        let mut server = tokio::spawn(connections::serve(listener, app.into(), limit, tls, end.clone()));

        tokio::spawn(
            end.clone().run_until_cancelled_owned(audit_feed::follow(shared.clone(), config.clone())),
        );
        tokio::spawn(last_lines::follow(shared.clone()));
        tokio::spawn(crate::incidents::divergences::follow(shared.clone()));
        tokio::spawn(view::runs::follow_newest(shared.clone()));
        tokio::spawn(end.clone().run_until_cancelled_owned(crate::pools::follow(shared.clone())));
        tokio::spawn(
            end.clone().run_until_cancelled_owned(view::trends::follow_large_projects(shared.clone())),
        );

        // The result is `Some` only if the web server ended before the shutdown was noticed.
        let server_result = tokio::select! {
            _ = rounds::run(&shared, &config, scraper, client_prober, &mut journal) => None,
            () = end.cancelled() => None,
            server_result = &mut server => Some(server_result.map_err(std::io::Error::other)),
        };
        end.cancel();

        // The report comes first, because whoever stops the monitor may not wait for open connections to close.
        let report_result = match journal {
            Some(journal) => write_report(journal, &shared, began).await,
            None => Ok(()),
        };

        if server_result.is_none() && tokio::time::timeout(SHUTDOWN_LIMIT, &mut server).await.is_err() {
            program::passing!(warn, "connections are still open; they are cut");
            server.abort();
        }
        tokio::task::spawn_blocking(move || history.close())
            .await
            .map_err(|e| ServiceError::Serve(std::io::Error::other(e)))?;
        server_result.unwrap_or(Ok(())).map_err(ServiceError::Serve)?;
        report_result
    }
}

/// Writes the report on the time since the monitor started.
///
/// It does so even if no round has finished, because a report from an earlier start would be mistaken for this one.
async fn write_report(journal: Journal, shared: &Shared, began: jiff::Timestamp) -> Result<(), ServiceError> {
    let html = view::report::file(shared, Range::between(began, jiff::Timestamp::now()))
        .await
        .inspect_err(|error| program::passing!(error, %error, "the report can't be drawn"))
        .ok();
    let closed = tokio::task::spawn_blocking(move || journal.close(html.as_deref())).await;
    closed.map_err(|e| ServiceError::Serve(std::io::Error::other(e)))?.map_err(ServiceError::Journal)
}
