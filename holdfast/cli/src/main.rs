//! `holdfast`: the client and the worker, without a node, its log and its database.

fn main() -> std::process::ExitCode {
    coordinator_cli::process::main()
}
