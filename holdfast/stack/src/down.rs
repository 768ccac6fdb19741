//! `holdfast down`: stops a local stack, in an order that keeps any stopped process from being started again.
//!
//! The recovery daemon stops first, because it would restart the nodes. Prometheus and Alertmanager are next, because
//! they would report an outage. The workers follow, while the coordinators can still take their last results. Then the
//! monitor stops, and the coordinators are last.

use crate::Error;
use crate::process::{ProcessRef, TERM_GRACE, end};
use crate::record::Record;
use std::path::Path;
use std::time::Duration;

/// How long a foreground `holdfast up` may take to end what it started.
const SUPERVISOR_GRACE: Duration = Duration::from_secs(60);

/// Ends everything that `record` names and all coordinators that run from its config files.
///
/// Returns the processes that were ended. After an error, the remaining processes are still ended, and the first error
/// is returned.
pub fn end_all(record: &mut Record) -> Result<Vec<ProcessRef>, Error> {
    let mut ended = Vec::new();
    let mut first_error = None;
    let mut end_group = |group: Vec<ProcessRef>| match end(&group, TERM_GRACE) {
        Ok(gone) => ended.extend(gone),
        Err(error) => first_error = first_error.take().or(Some(error)),
    };

    end_group(record.recovery.take().into_iter().collect());
    end_group(std::mem::take(&mut record.observability));
    end_group(std::mem::take(&mut record.workers));
    end_group(record.monitor.take().into_iter().collect());
    end_group(record.running_coordinators());
    // Search again: a coordinator that the daemon had only just forked was not recognizable in the first search.
    end_group(record.running_coordinators());

    record.coordinators.clear();
    record.supervisor = None;
    record.write()?;
    crate::registry::remove(&record.layout);
    match first_error {
        None => Ok(ended),
        Some(error) => Err(error),
    }
}

/// The command: ends the cluster of a data folder and says what it ended.
pub fn run(data: &Path) -> Result<(), Error> {
    let data = std::path::absolute(data).map_err(Error::io(format!("find {}", data.display())))?;
    let Some(mut record) = Record::read(&data)? else {
        say!("nothing is running from {}", data.display());
        return Ok(());
    };

    if let Some(supervisor) = record.supervisor.clone().filter(ProcessRef::is_alive) {
        say!("stopping the foreground `holdfast up` (pid {}) and what it started", supervisor.pid);
        end(&[supervisor], SUPERVISOR_GRACE)?;
        // Read the record again, because the supervisor rewrote it before it exited.
        record = Record::read(&data)?.unwrap_or(record);
    }

    let ended = end_all(&mut record)?;
    for process in &ended {
        say!("stopped {} (pid {})", process.name, process.pid);
    }
    say!(
        "nothing that `holdfast up` started is running from {} any more; logs and data are kept",
        data.display()
    );
    Ok(())
}
