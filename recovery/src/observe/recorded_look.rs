//! PURE. The input of one observation, without the detectors' findings, so that a test can replay it.

use crate::observe::incidents::{note_shutdown, split_off_notices};
use crate::observe::observation::{HostView, NodeView, Observation, ProcessState};
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use triage::ScrapeFailure;
use triage::observer::{Detector, Input};
use triage::verdict::Verdict;
use triage::verdict::released;

/// One line of a daemon's recording. Apart from `input`, the fields are copied from the [`Observation`].
#[derive(Debug, Serialize, Deserialize)]
pub struct RecordedLook {
    /// What the detectors were given, which includes the nodes' reports.
    input: Input,
    at_ms: u64,
    nodes: BTreeMap<String, RecordedNode>,
    hosts: BTreeMap<String, HostView>,
    #[serde(default)]
    last_words: Vec<api::last_words::LastWords>,
    clock_skew: SignedDuration,
    monitor: Option<Verdict>,
}

/// A [`NodeView`] without its report, which the input already has.
#[derive(Debug, Serialize, Deserialize)]
struct RecordedNode {
    failure: Option<ScrapeFailure>,
    process: ProcessState,
    startable: bool,
}

impl RecordedLook {
    pub(super) fn new(input: Input, observation: &Observation) -> Self {
        let nodes = observation.nodes.iter().map(|(id, node)| {
            let failure = node.report.as_ref().err().cloned();
            (id.clone(), RecordedNode { failure, process: node.process.clone(), startable: node.startable })
        });
        RecordedLook {
            input,
            at_ms: observation.at_ms,
            nodes: nodes.collect(),
            hosts: observation.hosts.clone(),
            last_words: observation.cluster.own_last_words.clone(),
            clock_skew: observation.clock_skew,
            monitor: observation.monitor.clone(),
        }
    }

    /// Rebuilds the observation, with the findings of this detector.
    pub fn replay(self, detector: &mut Detector) -> Observation {
        let RecordedLook { input, at_ms, nodes, hosts, last_words, clock_skew, monitor } = self;
        let (mut view, findings) = detector.detect(&input);
        view.own_last_words = last_words;
        // An old recording may lack fields of the verdict, which `released::verdict` fills in.
        let monitor = monitor.map(|verdict| released::verdict(verdict, &view.statements(), view.at));
        let (findings, notices) = split_off_notices(findings);

        nodes.values().for_each(|node| note_shutdown(detector, &node.process));
        let nodes = nodes.into_iter().filter_map(|(id, RecordedNode { failure, process, startable })| {
            let report = match failure {
                Some(failure) => Err(failure),
                None => Ok(Box::new(view.node(&id)?.report.clone()?)),
            };
            Some((id, NodeView { report, process, startable }))
        });
        let nodes = nodes.collect();

        Observation {
            at_ms,
            nodes,
            hosts,
            clock_skew,
            findings,
            notices,
            limits: detector.limits.clone(),
            cluster: view.into(),
            monitor,
        }
    }
}
