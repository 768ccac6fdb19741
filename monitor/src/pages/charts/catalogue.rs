//! PURE. Which charts each page has, and which metrics they draw.

use crate::history::metric::{self, Metric};
use crate::pages::node_href;
use web::charts::{Swatch, Unit};

/// A metric in a chart. On a page about several nodes, a per-node metric has one line per node, named after that node.
pub struct ChartMetric {
    pub metric: &'static Metric,
    pub name: &'static str,
    /// The colour and shape of the metric's line.
    pub swatch: Swatch,
}

/// The definition of a chart.
pub struct ChartDefinition {
    pub id: &'static str,
    pub title: &'static str,
    pub unit: Unit,
    pub metrics: &'static [ChartMetric],
    /// A value that the vertical axis must include, such as 100 for a percentage.
    pub capacity: Option<f64>,
}

const THROUGHPUT: ChartDefinition = ChartDefinition {
    id: "throughput",
    title: "Tasks finished per second",
    unit: Unit::PerSecond,
    metrics: &[
        ChartMetric { metric: &metric::COMPLETED, name: "completed", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::FAILED, name: "failed", swatch: Swatch::FAILED },
    ],
    capacity: None,
};

const SUBMITTED: ChartDefinition = ChartDefinition {
    id: "submitted",
    title: "Tasks submitted per second",
    unit: Unit::PerSecond,
    metrics: &[ChartMetric { metric: &metric::SUBMITTED, name: "submitted", swatch: Swatch::MAIN }],
    capacity: None,
};

const QUEUE: ChartDefinition = ChartDefinition {
    id: "queue",
    title: "Tasks waiting and running",
    unit: Unit::Count,
    metrics: &[
        ChartMetric { metric: &metric::RUNNING, name: "running", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::PENDING, name: "waiting", swatch: Swatch::SECOND },
    ],
    capacity: None,
};

const WRITES: ChartDefinition = ChartDefinition {
    id: "writes",
    title: "Writes per second",
    unit: Unit::PerSecond,
    metrics: &[ChartMetric { metric: &metric::WRITES, name: "done", swatch: Swatch::MAIN }],
    capacity: None,
};

const WRITES_OF_NODE: ChartDefinition = ChartDefinition {
    metrics: &[
        ChartMetric { metric: &metric::WRITES, name: "done", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::WRITES_FAILED, name: "failed", swatch: Swatch::FAILED },
    ],
    ..WRITES
};

const LATENCY: ChartDefinition = ChartDefinition {
    id: "latency",
    title: "Write latency, p99",
    unit: Unit::Milliseconds,
    metrics: &[ChartMetric { metric: &metric::COMMIT_P99, name: "p99", swatch: Swatch::MAIN }],
    capacity: None,
};

const LATENCY_OF_NODE: ChartDefinition = ChartDefinition {
    title: "Write latency",
    metrics: &[
        ChartMetric { metric: &metric::COMMIT_P99, name: "p99", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::COMMIT_P50, name: "median", swatch: Swatch::SECOND },
    ],
    ..LATENCY
};

const SYNC: ChartDefinition = ChartDefinition {
    id: "sync",
    title: "Log sync time, p99",
    unit: Unit::Milliseconds,
    metrics: &[ChartMetric { metric: &metric::LOG_SYNC_P99, name: "p99", swatch: Swatch::MAIN }],
    capacity: None,
};

const LAG: ChartDefinition = ChartDefinition {
    id: "lag",
    title: "Replication lag, in log entries",
    unit: Unit::Count,
    metrics: &[ChartMetric { metric: &metric::LAG, name: "lag", swatch: Swatch::MAIN }],
    capacity: None,
};

const LAG_OF_NODE: ChartDefinition = ChartDefinition {
    title: "Lag, in log entries",
    metrics: &[
        ChartMetric { metric: &metric::LAG, name: "replication", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::DB_LAG, name: "database", swatch: Swatch::SECOND },
    ],
    ..LAG
};

const REQUESTS: ChartDefinition = ChartDefinition {
    id: "requests",
    title: "Requests per second",
    unit: Unit::PerSecond,
    metrics: &[
        ChartMetric { metric: &metric::REQUESTS, name: "all", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::REQUESTS_FAILED, name: "failed", swatch: Swatch::FAILED },
    ],
    capacity: None,
};

const FAILED_REQUESTS: ChartDefinition = ChartDefinition {
    id: "failed",
    title: "Failed requests per second",
    unit: Unit::PerSecond,
    metrics: &[ChartMetric { metric: &metric::REQUESTS_FAILED, name: "failed", swatch: Swatch::FAILED }],
    capacity: None,
};

const CPU: ChartDefinition = ChartDefinition {
    id: "cpu",
    title: "CPU, in percent of one core",
    unit: Unit::Percent,
    metrics: &[ChartMetric { metric: &metric::CPU, name: "used", swatch: Swatch::MAIN }],
    capacity: None,
};

const MEMORY: ChartDefinition = ChartDefinition {
    id: "memory",
    title: "Memory",
    unit: Unit::Bytes,
    metrics: &[ChartMetric { metric: &metric::MEMORY, name: "resident", swatch: Swatch::MAIN }],
    capacity: None,
};

const DISK: ChartDefinition = ChartDefinition {
    id: "disk",
    title: "Disk used",
    unit: Unit::Percent,
    metrics: &[ChartMetric { metric: &metric::DISK, name: "used", swatch: Swatch::MAIN }],
    capacity: Some(100.0),
};

const POOL_SLOTS: ChartDefinition = ChartDefinition {
    id: "slots",
    title: "Use of slots",
    unit: Unit::Count,
    metrics: &[
        ChartMetric { metric: &metric::POOL_USED, name: "in use", swatch: Swatch::MAIN },
        ChartMetric { metric: &metric::POOL_SLOTS, name: "all slots", swatch: Swatch::SECOND },
    ],
    capacity: None,
};

const POOL_WAIT: ChartDefinition = ChartDefinition {
    id: "wait",
    title: "Waiting time of the oldest task",
    unit: Unit::Milliseconds,
    metrics: &[
        ChartMetric { metric: &metric::POOL_SLOT_WAIT, name: "for a slot", swatch: Swatch::MAIN },
        ChartMetric {
            metric: &metric::POOL_OTHER_WAIT,
            name: "while slots are free",
            swatch: Swatch::SECOND,
        },
    ],
    capacity: Some(1_000.0),
};

/// What the charts of a page are about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'a> {
    /// The cluster, on the overview.
    Cluster,
    /// All nodes, beside each other.
    Nodes,
    /// All nodes, during an incident.
    Incident,
    /// The cluster and its nodes, in a report.
    Report,
    /// One pool of workers, or all together.
    Workers,
    Node(&'a str),
}

impl<'a> Subject<'a> {
    pub(super) fn definitions(self) -> &'static [ChartDefinition] {
        match self {
            Subject::Cluster => &[THROUGHPUT, LATENCY, QUEUE],
            Subject::Nodes => &[SUBMITTED, LAG, SYNC],
            Subject::Incident => &[WRITES, LATENCY, FAILED_REQUESTS, LAG, MEMORY, DISK],
            Subject::Report => &[THROUGHPUT, LATENCY, QUEUE, WRITES, FAILED_REQUESTS, LAG, CPU, MEMORY, DISK],
            Subject::Workers => &[POOL_SLOTS, POOL_WAIT],
            Subject::Node(_) => {
                &[WRITES_OF_NODE, LATENCY_OF_NODE, SYNC, LAG_OF_NODE, REQUESTS, CPU, MEMORY, DISK]
            }
        }
    }

    /// The node, if it is about one.
    pub fn node(self) -> Option<&'a str> {
        match self {
            Subject::Node(name) => Some(name),
            _ => None,
        }
    }

    /// The path of the page, if its charts come with a range picker.
    pub(super) fn path(self) -> Option<String> {
        match self {
            Subject::Incident | Subject::Report | Subject::Workers => None,
            Subject::Cluster => Some("/".to_owned()),
            Subject::Nodes => Some("/nodes".to_owned()),
            Subject::Node(name) => Some(node_href(name)),
        }
    }
}

/// The metrics that a page must query for its charts.
pub fn metrics(subject: Subject<'_>) -> Vec<&'static Metric> {
    // Always query the number of reporting nodes. Every round records it, so the axis also covers the time in which no
    // node reported.
    let mut metrics: Vec<&'static Metric> = vec![&metric::REPORTING];
    if subject == Subject::Cluster {
        // The overview shows the number of workers, although it has no chart of them.
        metrics.push(&metric::WORKERS);
    }

    for drawn in subject.definitions().iter().flat_map(|definition| definition.metrics) {
        if !metrics.contains(&drawn.metric) {
            metrics.push(drawn.metric);
        }
    }
    metrics
}
