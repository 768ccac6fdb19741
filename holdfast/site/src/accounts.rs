//! PURE. The user and group as which each service runs, so that it can read only its own credentials.
//!
//! The package's units run the node, the monitor and the backup as `holdfast`, because installations without a site
//! rely on that. On a site, a systemd drop-in gives the monitor its own user, and the backup its own group. The backup
//! keeps the user `holdfast`, who owns the existing backups, which may be on a network share.
//!
//! Each host applies [`separate`] to its bundle after receiving it. So the same bundle also works on a host whose older
//! package lacks these accounts.

use crate::bundle::{Action, Bundle, File, Readers, Service};

/// The user and the group of a service's processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Account {
    pub user: &'static str,
    pub group: &'static str,
}

/// The services that leave the shared account: their unit, their user, and the readers of their files.
const SEPARATED_SERVICES: [(Service, &str, &str, Readers); 2] = [
    (Service::Monitor, "holdfast-monitor.service", "holdfast-monitor", Readers::Monitor),
    (Service::Backup, "holdfast-backup.service", "holdfast", Readers::Backup),
];
const DROP_IN_FOLDER: &str = "/etc/systemd/system/";

/// The groups that [`separate`] needs on the host. The package creates them.
pub fn groups() -> [&'static str; 2] {
    SEPARATED_SERVICES.map(|(.., readers)| {
        let (group, _) = readers.group_and_mode();
        group
    })
}

/// Makes the files of the monitor and of the backup unreadable for the other services, and adds the drop-ins.
pub fn separate(bundle: &mut Bundle) {
    for (service, unit, user, readers) in SEPARATED_SERVICES {
        let Some(files) = bundle.services.get_mut(&service) else { continue };
        for file in files.iter_mut().filter(|file| file.readers == Readers::Holdfast) {
            file.readers = readers;
        }

        let (group, _) = readers.group_and_mode();
        let drop_in = format!("# Written by `holdfast site`.\n[Service]\nUser={user}\nGroup={group}\n");
        let path = format!("{DROP_IN_FOLDER}{unit}.d/holdfast-site.conf");
        files.push(File::new(path, Readers::Everybody, drop_in).needs(Action::Restart));
    }
}

/// Whether systemd has to read its units again after a change of this file.
pub fn is_drop_in(path: &str) -> bool {
    path.starts_with(DROP_IN_FOLDER)
}

/// The account of the service that reads this config. None for root.
pub fn reader_of(config: &File) -> Option<Account> {
    let (group, _) = config.readers.group_and_mode();
    match config.readers {
        Readers::Root | Readers::Everybody => None,
        Readers::Backup => Some(Account { user: "holdfast", group }),
        Readers::Holdfast | Readers::Monitor | Readers::Prometheus => Some(Account { user: group, group }),
    }
}
