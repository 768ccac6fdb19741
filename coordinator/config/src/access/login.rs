//! Logins with a name and a password: checks the password, and later looks up the role of the logged-in user.
//!
//! A login's token carries a *stamp*, which is a short fingerprint of the user's password hash. The node uses the stamp
//! to end the logins from before a password change.

use super::Caller;
use super::password_changes::PasswordChanges;
use super::settings::User;
use super::token::{self, TokenError};
use api::access::Role;
use listener::passwords::Passwords;
pub use listener::passwords::{FREE_FAILURES, LoginError, hash};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::path::Path;

/// The file in the data directory that stores the node's [`PasswordChanges`]. It is not part of the replicated state,
/// so it survives a repair.
const FILE: &str = "passwords.json";

/// The users who can log in, with their roles and password hashes.
pub struct Logins {
    roles: HashMap<String, Role>,
    passwords: Passwords,
    changes: RwLock<PasswordChanges>,
}

/// Reads [`FILE`]. A missing or damaged file counts as an empty record.
fn read_saved_changes(data_dir: &Path) -> std::io::Result<PasswordChanges> {
    let saved = program::durable::read_or_empty(&data_dir.join(FILE))?;
    Ok(serde_json::from_slice(&saved).unwrap_or_default())
}

impl Logins {
    /// Creates the logins of these users.
    pub fn new(users: Vec<User>) -> Logins {
        let roles = users.iter().map(|user| (user.username.clone(), user.role)).collect();

        // A stamp does not help to guess the password: that would need the hash's salt, which no token contains.
        let stamp = |user: &User| (user.username.clone(), token::key_id(user.password_hash.as_bytes()));
        let changes = RwLock::new(PasswordChanges::new(users.iter().map(stamp).collect()));

        let hashes = users.into_iter().map(|user| (user.username, user.password_hash));
        Logins { roles, passwords: Passwords::new(hashes), changes }
    }

    /// Detects which passwords have changed since the node's last start, and saves the result in `data_dir` for the
    /// next start. Fails if the earlier result can't be read, because logins that it has ended would be valid again.
    pub fn detect_and_save_changes(&self, data_dir: &Path) -> std::io::Result<()> {
        let file = data_dir.join(FILE);
        let earlier = read_saved_changes(data_dir)?;

        let changes = self.changes.read().after(&earlier, token::now_s());
        if changes != earlier {
            let bytes = serde_json::to_vec(&changes).map_err(std::io::Error::from);
            if let Err(error) = bytes.and_then(|bytes| program::durable::replace(&file, &bytes)) {
                program::passing!(
                    warn,
                    path = %file.display(),
                    %error,
                    "can't save which passwords this node has, so their next change may not end earlier logins"
                );
            }
        }
        *self.changes.write() = changes;
        Ok(())
    }

    /// Like [`Logins::detect_and_save_changes`], but saves nothing.
    pub fn read_changes(&self, data_dir: &Path) {
        let changes =
            self.changes.read().after(&read_saved_changes(data_dir).unwrap_or_default(), token::now_s());
        *self.changes.write() = changes;
    }

    /// Notes the password changes from `running` to `self`, as a restart at this moment would. Saves nothing.
    ///
    /// `running` has the users of the running process, and `self` has those that the next start would load.
    pub fn detect_changes_since(&self, running: &Logins) {
        let changes = self.changes.read().after(&running.changes.read(), token::now_s());
        *self.changes.write() = changes;
    }

    /// Checks the password. Returns the caller, and the password stamp for their token.
    pub async fn login(
        &self,
        username: &str,
        password: String,
        from: IpAddr,
    ) -> Result<(Caller, String), LoginError> {
        self.passwords.check(username, password, from).await?;

        let role = *self.roles.get(username).ok_or(LoginError::Wrong)?;
        let stamp = self.changes.read().stamp(username).ok_or(LoginError::Wrong)?.to_owned();
        Ok((Caller { subject: username.to_owned(), role, worker_id: None }, stamp))
    }

    /// The current role of a logged-in user. Fails if the user was removed, or the password has changed since the
    /// login.
    pub(super) fn role_of(&self, user: &str, stamp: &str, issued_s: u64) -> Result<Role, TokenError> {
        let role = *self.roles.get(user).ok_or_else(|| TokenError::UserRemoved(user.to_owned()))?;

        if self.changes.read().has_ended(user, stamp, issued_s) {
            return Err(TokenError::UserChanged(user.to_owned()));
        }
        Ok(role)
    }
}
