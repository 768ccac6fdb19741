//! Who a process runs as: its user, groups and capabilities.
//!
//! Invariant: a node is started with the identity that its last process had. Only a node that was never seen running is
//! started as the owner of its data.

use crate::paths::Writer;
use procfs::process::Process;
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use serde::{Deserialize, Serialize};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// The set-user-ID and set-group-ID bits of a file's mode.
const SET_ID_BITS: u32 = 0o6000;

// The positions of fields in a line of `/etc/passwd`.
const PASSWD_NAME: usize = 0;
const PASSWD_UID: usize = 2;
const PASSWD_GID: usize = 3;

// The positions of fields in a line of `/etc/group`.
const GROUP_GID: usize = 2;
const GROUP_MEMBERS: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups, sorted.
    pub groups: Vec<u32>,
    /// The capabilities that an ordinary user's process holds, as a bit mask.
    pub ambient: u64,
    /// The capabilities that it can ever gain, as a bit mask.
    pub bounding: u64,
    /// Whether the process is barred from gaining privileges, such as through a set-user-ID program.
    pub no_new_privileges: bool,
}

impl Identity {
    /// The identity of a running process.
    pub fn of_process(process: &Process) -> Result<Identity, String> {
        let pid = process.pid;
        let status = process.status().map_err(|e| format!("its process (pid {pid}) can't be read: {e}"))?;
        // Refuse a set-ID process. Its caller chose the arguments without having the process's privileges, so replaying
        // them with this identity would give the caller those privileges.
        let is_set_id = std::fs::metadata(format!("/proc/{pid}/exe"))
            .is_ok_and(|program| std::os::unix::fs::MetadataExt::mode(&program) & SET_ID_BITS != 0);
        if is_set_id || status.ruid != status.euid || status.rgid != status.egid {
            return Err(format!("its process (pid {pid}) runs a set-user-ID or set-group-ID program"));
        }
        let mut groups = status.groups;
        groups.sort_unstable();

        // Root regains its whole bounding set at each exec. So for root, limit that set to what the process holds.
        let mut bounding = status.capbnd.unwrap_or(u64::MAX);
        if status.euid == 0 {
            bounding &= status.capprm;
        }
        Ok(Identity {
            uid: status.euid,
            gid: status.egid,
            groups,
            ambient: status.capamb.unwrap_or(0),
            bounding,
            no_new_privileges: status.nonewprivs == Some(1),
        })
    }

    /// The identity that a login gives the user. A user without an account gets the group `gid`, or the group with the
    /// number `uid` if `gid` is root's group.
    pub fn of_user(uid: u32, gid: u32) -> Identity {
        let mut gid = if gid == 0 { uid } else { gid };
        let mut groups = Vec::new();
        if let Some(account) = account(uid) {
            gid = account.get(PASSWD_GID).and_then(|gid| gid.parse().ok()).unwrap_or(gid);
            groups = groups_with_member(&account[PASSWD_NAME]);
        }
        groups.sort_unstable();
        Identity { uid, gid, groups, ambient: 0, bounding: u64::MAX, no_new_privileges: false }
    }

    /// Whether this identity is not root's, and grants nothing beyond what a login gives the user.
    pub fn is_ordinary(&self) -> bool {
        // `self.gid` is what is being checked, so it must not serve as the group of a user without an account.
        let login = Identity::of_user(self.uid, self.uid);
        let is_member = |gid: &u32| *gid == login.gid || login.groups.contains(gid);
        self.uid != 0 && self.ambient == 0 && is_member(&self.gid) && self.groups.iter().all(is_member)
    }

    /// Whether `name`, a name or a number, is this user.
    pub fn is_user(&self, name: &str) -> bool {
        name.parse() == Ok(self.uid) || account(self.uid).is_some_and(|account| account[PASSWD_NAME] == name)
    }

    /// Whether the writer is this user, or this user's primary group.
    pub fn is(&self, writer: &Writer) -> bool {
        [Writer::User(self.uid), Writer::Group(self.gid)].contains(writer)
    }

    /// Makes the command run with this identity. Only root can.
    #[allow(unsafe_code)] // The standard library has no stable call for groups and capabilities.
    pub fn assume(&self, command: &mut Command) {
        let mut daemon_groups = rustix::process::getgroups().unwrap_or_default();
        daemon_groups.sort_unstable_by_key(|gid| gid.as_raw());
        let groups: Vec<Gid> = self.groups.iter().map(|gid| Gid::from_raw(*gid)).collect();
        // Set the groups only if they differ, because a user namespace may forbid `setgroups` even if it changes
        // nothing.
        let groups = (groups != daemon_groups).then_some(groups);
        let identity = self.clone();

        // SAFETY: between fork and exec, the closure makes system calls and allocates nothing.
        unsafe { command.pre_exec(move || Ok(identity.switch_thread(groups.as_deref())?)) };
    }

    /// Switches the calling thread to this identity. `groups` is `None` if the supplementary groups are already right.
    fn switch_thread(&self, groups: Option<&[Gid]>) -> rustix::io::Result<()> {
        // Shrink the bounding set first, while the thread still has root's privileges.
        for capability in capabilities_in(!self.bounding) {
            if thread::capability_is_in_bounding_set(capability) == Ok(true) {
                thread::remove_capability_from_bounding_set(capability)?;
            }
        }

        // Change the groups before the user, because that too needs root's privileges.
        if let Some(groups) = groups {
            thread::set_thread_groups(groups)?;
        }
        let gid = Gid::from_raw(self.gid);
        thread::set_thread_res_gid(gid, gid, gid)?;

        // A thread normally loses all capabilities when it stops being root. Keep them for the next step.
        thread::set_keep_capabilities(true)?;
        let uid = Uid::from_raw(self.uid);
        thread::set_thread_res_uid(uid, uid, uid)?;

        // An ordinary user keeps only the ambient capabilities, which are those that survive the exec. A capability must
        // be permitted and inheritable before it can be made ambient.
        let ambient = CapabilitySet::from_bits_retain(self.ambient);
        let permitted = if self.uid == 0 { thread::capabilities(None)?.permitted } else { ambient };
        thread::set_capabilities(
            None,
            CapabilitySets { effective: permitted, permitted, inheritable: ambient },
        )?;
        for capability in capabilities_in(self.ambient) {
            thread::configure_capability_in_ambient_set(capability, true)?;
        }

        if self.no_new_privileges {
            thread::set_no_new_privs(true)?;
        }
        Ok(())
    }

    /// The properties of a systemd unit with this identity. systemd adds the groups of the user's account.
    pub fn unit_properties(&self) -> Vec<(&'static str, String)> {
        let list = |numbers: &mut dyn Iterator<Item = u32>| {
            numbers.map(|number| number.to_string()).collect::<Vec<_>>().join(" ")
        };
        let mut properties = vec![("User", self.uid.to_string()), ("Group", self.gid.to_string())];
        let optional = [
            ("SupplementaryGroups", list(&mut self.groups.iter().copied())),
            ("AmbientCapabilities", list(&mut bits(self.ambient))),
            ("NoNewPrivileges", if self.no_new_privileges { "yes" } else { "" }.to_owned()),
        ];
        properties.extend(optional.into_iter().filter(|(_, value)| !value.is_empty()));
        if self.bounding != u64::MAX {
            properties.push(("CapabilityBoundingSet", list(&mut bits(self.bounding))));
        }
        properties
    }
}

/// The numbers of the bits that are set.
fn bits(mask: u64) -> impl Iterator<Item = u32> {
    (0..u64::BITS).filter(move |bit| mask >> bit & 1 == 1)
}

/// Each capability of a bit mask, as a set of its own. This does not allocate.
fn capabilities_in(mask: u64) -> impl Iterator<Item = CapabilitySet> {
    bits(mask).map(|bit| CapabilitySet::from_bits_retain(1 << bit))
}

/// The lines of `/etc/passwd` or `/etc/group`, split into their fields.
fn table(file: &str) -> Vec<Vec<String>> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().map(|line| line.split(':').map(str::to_owned).collect()).collect()
}

/// The fields of the user's line in `/etc/passwd`: name, password, uid, gid and so on.
fn account(uid: u32) -> Option<Vec<String>> {
    table("/etc/passwd")
        .into_iter()
        .find(|fields| fields.get(PASSWD_UID).is_some_and(|id| id.parse() == Ok(uid)))
}

/// The ids of the groups that list the user with this name as a member.
fn groups_with_member(user: &str) -> Vec<u32> {
    let mut gids = Vec::new();
    for group in table("/etc/group") {
        if let Some(members) = group.get(GROUP_MEMBERS)
            && members.split(',').any(|member| member == user)
            && let Ok(gid) = group[GROUP_GID].parse::<u32>()
        {
            gids.push(gid);
        }
    }
    gids
}
