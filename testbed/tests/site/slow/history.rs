//! A history of 2,000 finished builds, which `testbed history` writes to a site and compares with each node's copy.

use crate::lab::Lab;
use testbed::binaries::Binaries;

const OPTIONS: &str =
    "builds --tasks 2000 --token-file prod/client/admin.token --ca prod/client/nodes-ca.pem";

/// Installs `testbed` on the operator's machine, and runs the builds.
pub fn fill(lab: &Lab, nodes: &[String]) {
    let testbed = Binaries::find().unwrap().path("testbed").unwrap();
    lab.hosts["desk"].copy(&testbed, "/usr/bin/testbed").unwrap();
    run(lab, "fill", nodes);
}

/// Fails unless each of the nodes has every build once.
pub fn check(lab: &Lab, nodes: &[String]) {
    run(lab, "check", nodes);
}

fn run(lab: &Lab, verb: &str, nodes: &[String]) {
    let urls = Vec::from_iter(nodes.iter().map(|node| format!("https://{node}.example:8080")));
    lab.ok(&format!("testbed history {verb} {OPTIONS} --coordinators {}", urls.join(",")));
}
