//! Runs on a cluster whose workers have different processors.

use super::{Machine, Team};

#[test]
fn a_run_keeps_to_the_clients_architecture_unless_it_asks_for_another() {
    // A test fails on the foreign worker, as a program of the client's would.
    let script = r#"[ "${HOME##*/}" != foreign ]"#;
    let scripts = ["a.sh", "b.sh", "c.sh", "d.sh"].map(|name| (name, script));
    let Some(mut team) = Team::with(1, &scripts) else { return };

    team.add_worker("foreign", Machine::Host, &["--slots", "4", "--labels", "holdfast/arch=riscv64"]);
    team.test("", 1, &["on 1 worker (4 slots)"]);

    team.add_worker("native", Machine::Host, &[]);
    let advice = "to test there, pass --label holdfast/arch=riscv64";
    team.test("", 0, &["leaving out 1 worker of another architecture", advice, "on 1 worker (1 slot)"]);
    team.test("--label holdfast/arch=riscv64", 1, &["on 1 worker (4 slots)"]);

    let listed = team.expect("holdfast workers", 0, &["holdfast/arch=riscv64"]);
    assert_eq!(listed.matches("holdfast/arch").count(), 1, "{listed}");
}
