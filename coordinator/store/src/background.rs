//! Lowers the priority of threads whose work can wait, so that other threads run first when the cores are busy.

/// Gives the calling thread a much lower priority than ordinary threads have.
pub fn yield_to_others() {
    lower_priority_by(10);
}

/// Lowers the calling thread's priority: adds `nice_increment` to its nice value, up to the maximum of 19.
pub fn lower_priority_by(nice_increment: i32) {
    let this_thread = Some(rustix::thread::gettid());
    // On Linux each thread has its own priority. Errors are ignored, because the work can run at any priority.
    if let Ok(nice) = rustix::process::getpriority_process(this_thread) {
        let _ = rustix::process::setpriority_process(this_thread, (nice + nice_increment).min(19));
    }
}
