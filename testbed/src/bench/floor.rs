//! The floor under a replicated write on this machine: one sync and one round trip on loopback.
//!
//! A leader syncs while its followers do, so no write can be faster than the sum of the two.

use super::report::Figure;
use super::{BODY_BYTES, Findings};
use crate::Error;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

const SUBJECT: &str = "this machine";
const REPEATS: usize = 500;

/// Measures both. `folder` must be on the disk that the nodes use.
pub(super) fn measure(folder: &Path, findings: &mut Findings) -> Result<(), Error> {
    let syncs = sync_times_us(folder).map_err(Error::io(format!("time a sync in {}", folder.display())))?;
    findings.figures.push(Figure::of(SUBJECT, "floor: one sync", "us", &syncs));

    let round_trips = round_trip_times_us().map_err(Error::io("time a round trip on loopback"))?;
    findings.figures.push(Figure::of(SUBJECT, "floor: one round trip", "us", &round_trips));
    Ok(())
}

fn sync_times_us(folder: &Path) -> io::Result<Vec<f64>> {
    // The file has its blocks already, so that a sync writes no metadata.
    let file = tempfile::tempfile_in(folder)?;
    file.write_all_at(&vec![0; REPEATS * BODY_BYTES], 0)?;
    file.sync_all()?;

    times_us(|repeat| {
        file.write_all_at(&[1; BODY_BYTES], (repeat * BODY_BYTES) as u64)?;
        file.sync_data()
    })
}

fn round_trip_times_us() -> io::Result<Vec<f64>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    // The echo ends when the client's socket closes.
    std::thread::spawn(move || {
        let mut message = [0; BODY_BYTES];
        while server.read_exact(&mut message).and_then(|()| server.write_all(&message)).is_ok() {}
    });

    let mut message = [1; BODY_BYTES];
    times_us(|_| {
        client.write_all(&message)?;
        client.read_exact(&mut message)
    })
}

fn times_us(mut operation: impl FnMut(usize) -> io::Result<()>) -> io::Result<Vec<f64>> {
    let time = |repeat| {
        let began = Instant::now();
        operation(repeat)?;
        Ok(began.elapsed().as_secs_f64() * 1e6)
    };
    (0..REPEATS).map(time).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_parts_are_measured_and_no_file_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let mut findings = Findings::default();

        measure(folder.path(), &mut findings).unwrap();

        let counts: Vec<usize> = findings.figures.iter().map(|figure| figure.count).collect();
        assert_eq!(counts, [REPEATS, REPEATS]);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    }
}
