//! `holdfast site` by the commands of its page in the manual.
//!
//! The slow tests need `./dev release --profile debug`, root and Podman.

mod lab;
mod offline;

mod slow {
    mod alert_path;
    mod bad_input;
    mod changes;
    mod first_apply;
    mod first_run;
    mod history;
    mod life;
    mod lost_nodes;
    mod upgrade;
    mod usage;
}
