//! The program `coordinator`. This file chooses the allocator, and leaves everything else to the library.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Returns the allocator's free memory to the system.
fn trim_allocator() {
    mimalloc::collect(true);
}

pub fn main() -> std::process::ExitCode {
    coordinator::cli::main(trim_allocator)
}
