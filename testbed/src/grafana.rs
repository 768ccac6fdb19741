//! What Grafana would display, computed by its own library: see `dashboard-schema/display.mjs`.

use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A panel or an annotation.
#[derive(Debug, Deserialize)]
pub struct Panel {
    /// The URL of its dashboard, as it was asked for.
    pub url: String,
    pub title: String,
    /// `stat`, `table`, `timeseries`, `state-timeline` or `annotation`.
    pub kind: String,
    /// Grafana's name for the unit of its values, such as `s`.
    #[serde(default)]
    pub unit: String,
    /// The values of a stat, the rows of a table, or the series of a chart at its right edge.
    pub lines: Vec<Vec<Cell>>,
}

#[derive(Debug, Deserialize)]
pub struct Cell {
    /// The name of its column or series.
    pub name: String,
    pub text: String,
    /// The value behind the text, if it is a number.
    pub number: Option<f64>,
    /// `green`, `orange`, `red`, `blue` or `plain`.
    pub color: String,
    pub links: Vec<String>,
}

impl Panel {
    pub fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.lines.iter().flatten()
    }

    /// Each line as a person would read it out, such as `node-2 | no answer (red)`.
    pub fn read(&self) -> Vec<String> {
        let read = |cell: &Cell| match cell.color.as_str() {
            "plain" => cell.text.clone(),
            color => format!("{} ({color})", cell.text),
        };
        self.lines.iter().map(|line| line.iter().map(read).collect::<Vec<_>>().join(" | ")).collect()
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard-schema")
}

/// Whether `npm ci` has installed Grafana's library.
pub fn is_installed() -> bool {
    folder().join("node_modules/@grafana/data").is_dir()
}

/// Opens the dashboards at these URLs, with the Prometheus on this port of this machine as their data source.
pub fn open(prometheus_port: u16, urls: &[String]) -> Result<Vec<Panel>, String> {
    let prometheus = format!("--prometheus=http://127.0.0.1:{prometheus_port}");
    let output = Command::new("node").arg(folder().join("display.mjs")).arg(prometheus).args(urls).output();
    let output = output.map_err(|e| format!("can't run node: {e}"))?;
    serde_json::from_slice(&output.stdout)
        .map_err(|e| format!("{e}: {}", String::from_utf8_lossy(&output.stderr)))
}
