//! Guesses which programs and services a skip is about, and looks for them on this machine.

use super::SkipClues;
use crate::{View, program};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// The most words of a reason that are looked for as programs.
const MAX_PROGRAMS: usize = 30;
const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// The ports on which services listen by default, after a word with which their names begin.
const SERVICE_PORTS: [(&str, &[u16]); 14] = [
    ("postgres", &[5432]),
    ("psycopg", &[5432]),
    ("mysql", &[3306]),
    ("mariadb", &[3306]),
    ("mongo", &[27017]),
    ("database", &[5432, 3306, 27017]),
    ("redis", &[6379]),
    ("valkey", &[6379]),
    ("memcache", &[11211]),
    ("rabbitmq", &[5672]),
    ("amqp", &[5672]),
    ("kafka", &[9092]),
    ("elasticsearch", &[9200]),
    ("opensearch", &[9200]),
];
/// A longer reason is about a prerequisite only if it has one of these words.
const WORDS_OF_ABSENCE: &str = "absent can't cannot couldn't down failed install isn't lacks missing need needed needs no not \
    refused require required requires unable unavailable unless unreachable without";
/// Words that mean something else in a reason, although a developer's machine may have a program of that name.
const ORDINARY_WORDS: &str = "accept apply ar as at batch build cancel clear code column compare compose convert \
    coverage disable display edit editor enable expect extract file find free from host identify import info install \
    last less link locale look mail make man more net open patch pip play print prove python python3 raw report reset run \
    script see service setup size sort split stream strings strip sum test time timeout top touch tree type view wait \
    watch which who write";

/// Programs and services of a machine that a test may need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Prerequisites {
    pub(super) programs: BTreeSet<String>,
    /// TCP ports on which something listens.
    pub(super) ports: BTreeSet<u16>,
    /// Paths of Unix sockets.
    pub(super) sockets: BTreeSet<String>,
}

impl Prerequisites {
    /// Guesses generously, because only what one machine has and the other lacks will count.
    pub(super) fn named_in(reason: &str, clues: &SkipClues) -> Prerequisites {
        let mut named = Prerequisites::default();
        named.programs.extend(clues.programs.iter().take(MAX_PROGRAMS).cloned());
        if clues.has_caught || tells_of_absence(reason) {
            named.programs.extend(programs_in(reason).take(MAX_PROGRAMS));
            named.add_services_in(&format!("{reason} {}", clues.context));
        }
        named
    }

    fn add_services_in(&mut self, text: &str) {
        let paths = text.split(|c: char| !is_in_name(c) && c != '/').map(|word| word.trim_end_matches('.'));
        let is_socket =
            |path: &&str| path.starts_with('/') && (path.ends_with(".sock") || path.contains("/.s."));
        self.sockets.extend(paths.filter(is_socket).map(str::to_owned));

        let text = text.to_ascii_lowercase();
        let has_address = ["localhost", "127.0.0.1", "::1", "port"].iter().any(|word| text.contains(word));
        for word in text.split(|c: char| !c.is_ascii_alphanumeric()) {
            let services = SERVICE_PORTS.iter().filter(|(service, _)| word.starts_with(service));
            self.ports.extend(services.flat_map(|(_, ports)| *ports));
            self.ports.extend(word.parse::<u16>().ok().filter(|port| has_address && *port >= 80));
            if ["docker", "testcontainers"].iter().any(|name| word.starts_with(name)) {
                self.programs.insert("docker".to_owned());
                self.sockets.insert(DOCKER_SOCKET.to_owned());
            }
        }
    }

    /// Describes the first of these that this machine has, for tests that start in `cwd`.
    pub fn first_on_this_machine(&self, cwd: &Path) -> Option<String> {
        let path = std::env::var_os("PATH");
        let own_files = View::default();
        let machine = Machine::this(cwd, path.as_deref(), &own_files);

        let program = self.programs.iter().find(|name| machine.has_program(name));
        let socket = self.sockets.iter().find(|path| has_socket(path));
        let port = self.ports.intersection(&machine.ports).next();
        (program.map(|name| format!("the program {name}")))
            .or(socket.map(|path| format!("access to {path}")))
            .or(port.map(|port| format!("a service on port {port}")))
    }
}

/// A machine as its tests see it.
pub(super) struct Machine<'a> {
    cwd: &'a Path,
    path: Option<&'a OsStr>,
    view: &'a View,
    ports: BTreeSet<u16>,
}

impl<'a> Machine<'a> {
    pub(super) fn this(cwd: &'a Path, path: Option<&'a OsStr>, view: &'a View) -> Machine<'a> {
        Machine { cwd, path, view, ports: listening_ports() }
    }

    fn has_program(&self, name: &str) -> bool {
        !name.contains('/') && program::in_view(name, self.cwd, self.path, self.view).is_some()
    }

    pub(super) fn lacking(&self, mut named: Prerequisites) -> Prerequisites {
        named.programs.retain(|name| !self.has_program(name));
        named.ports.retain(|port| !self.ports.contains(port));
        named.sockets.retain(|path| !has_socket(path));
        named
    }
}

/// Whether a reason says that something is missing. "Not supported on PostgreSQL" names a service that is there.
fn tells_of_absence(reason: &str) -> bool {
    let reason = reason.to_lowercase();
    let words = Vec::from_iter(reason.split(|c: char| !c.is_alphanumeric() && c != '\''));
    let has_word_of_absence = WORDS_OF_ABSENCE.split(' ').any(|word| words.contains(&word));
    (words.len() <= 2 || has_word_of_absence) && !reason.contains("support")
}

/// The words of a reason that may be names of programs, as they are and in lower case.
fn programs_in(reason: &str) -> impl Iterator<Item = String> {
    let is_ordinary =
        |word: &str| ORDINARY_WORDS.split(' ').any(|ordinary| ordinary.eq_ignore_ascii_case(word));
    let words = reason.split(|c| !is_in_name(c)).map(|word| word.trim_matches(['.', '-']));
    let names = words.filter(move |word| (2..40).contains(&word.len()) && !is_ordinary(word));
    names.flat_map(|name| [name.to_owned(), name.to_ascii_lowercase()])
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-+.".contains(c)
}

/// The port of an address such as `postgres://localhost:5433/shop`. A service need not have its usual one.
pub(super) fn local_port_in(value: &str) -> Option<u16> {
    let (_, rest) = ["localhost:", "127.0.0.1:", "[::1]:"].iter().find_map(|host| value.split_once(host))?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn has_socket(path: &str) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.file_type().is_socket())
        && rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok()
}

fn listening_ports() -> BTreeSet<u16> {
    // A row is `number: local_address:port remote_address:port state ...`, in hexadecimal.
    const LISTENING: &str = "0A";
    let port = |row: &str| {
        let mut fields = row.split_whitespace();
        let (_address, port) = fields.nth(1)?.rsplit_once(':')?;
        u16::from_str_radix(port, 16).ok().filter(|_| fields.nth(1) == Some(LISTENING))
    };
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|file| std::fs::read_to_string(file).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(port).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn named_in(reason: &str) -> Prerequisites {
        Prerequisites::named_in(reason, &SkipClues::default())
    }

    #[test]
    fn a_reason_names_programs_ports_and_sockets() {
        assert!(named_in("Needs FFmpeg.").programs.contains("ffmpeg"));
        assert!(!named_in("the file is missing").programs.contains("file"));
        assert_eq!(named_in("to do: go through this"), Prerequisites::default());
        assert_eq!(named_in("the database does not support JSON"), Prerequisites::default());
        assert_eq!(named_in("PostgreSQL is not running").ports, [5432].into());
        assert_eq!(named_in("no answer at localhost:8025").ports, [8025].into());
        assert_eq!(local_port_in("postgres://ann@localhost:5433/shop"), Some(5433));
        assert!(named_in("needs 8080 MB").ports.is_empty());
        assert_eq!(named_in("no Docker").sockets, [DOCKER_SOCKET.to_owned()].into());
        assert_eq!(named_in("can't open \"/run/pg/.s.PGSQL.5432\"").sockets.len(), 1);
    }

    #[test]
    fn a_port_counts_while_something_listens_on_it() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let named = Prerequisites { ports: [port].into(), ..Prerequisites::default() };

        assert_eq!(named.first_on_this_machine(Path::new("/")), Some(format!("a service on port {port}")));
    }

    proptest! {
        #![proptest_config(crate::seeded(64))]

        #[test]
        fn no_reason_names_a_program_outside_the_path(reason in "no [a-cé/. :0-9-]{0,200}") {
            let programs = named_in(&reason).programs;
            prop_assert!(programs.len() <= MAX_PROGRAMS && !programs.iter().any(|name| name.contains('/')));
        }
    }
}
