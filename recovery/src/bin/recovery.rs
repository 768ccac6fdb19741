//! The program `recovery`.

fn main() -> std::process::ExitCode {
    recovery::cli::main()
}
