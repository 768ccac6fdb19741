//! What each release stored still opens, and what was written against it still works (`docs/operator_guide.md`).
//!
//! `record.py` made each fixture with the release's own programs. `check.py` knows today's programs only from outside,
//! so that no change to a Rust type can change the check along with it.

mod client_7f9347b;
#[macro_use]
mod client_d1965f2;
mod client_32810c5;
mod client_b4aa6a8;
mod client_f4b3bc8;
mod client_v0_3_0;
mod client_v0_4_0;
mod client_v0_5_0;

use std::process::Command;
use testbed::Cluster;
use testbed::binaries::Binaries;
use testbed::ports::Ports;

fn check(release: &str, name: &str) {
    let coordinator = Binaries::find().unwrap().path("coordinator").unwrap();
    let (base_port, _ports) = Ports::take_laid_out(|base| (base..base + 6).collect()).unwrap();
    let mut python = Command::new("python3");
    python.args(["-B", "tests/compatibility/check.py"]).arg(coordinator.parent().unwrap());
    python.args([&format!("tests/compatibility/{release}.tar.xz"), &base_port.to_string(), name]);
    match python.status() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            testbed::skip::outside_ci("python3 is missing");
        }
        status => assert!(status.unwrap().success(), "`{name}` failed for release {release}"),
    }
}

/// The tests of one release. Those that take minutes are in the module `$long`, which is `slow` for the older releases.
macro_rules! release {
    ($module:ident, $fixture:literal, $long:ident) => {
        mod $module {
            #[test]
            fn its_data_opens_whole() {
                crate::check($fixture, "data");
            }

            #[test]
            fn its_backup_is_restored() {
                crate::check($fixture, "backup");
            }

            mod $long {
                #[test]
                fn a_kill_during_the_first_start_loses_nothing() {
                    crate::check($fixture, "interrupted");
                }

                #[test]
                fn its_interfaces_audit_and_history_are_kept() {
                    crate::check($fixture, "interfaces");
                }
            }
        }
    };
}

release!(release_f4b3bc8, "f4b3bc8", slow);
release!(release_7f9347b, "7f9347b", slow);
release!(release_d1965f2, "d1965f2", slow);
release!(release_b4aa6a8, "b4aa6a8", slow);
release!(release_32810c5, "32810c5", slow);
release!(release_v0_3_0, "v0.3.0", slow);
release!(release_v0_4_0, "v0.4.0", recent);
release!(release_v0_5_0, "v0.5.0", recent);

#[tokio::test]
async fn the_rust_client_of_each_release_works() {
    let cluster = Cluster::start(1).await.unwrap();
    client_f4b3bc8::run(cluster.addresses()).await.unwrap();
    client_7f9347b::run(cluster.addresses()).await.unwrap();
    client_d1965f2::run(cluster.addresses()).await.unwrap();
    client_b4aa6a8::run(cluster.addresses()).await.unwrap();
    client_32810c5::run(cluster.addresses()).await.unwrap();
    client_v0_3_0::run(cluster.addresses()).await.unwrap();
    client_v0_4_0::run(cluster.addresses()).await.unwrap();
    client_v0_5_0::run(cluster.addresses()).await.unwrap();
}
