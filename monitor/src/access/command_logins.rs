//! Tokens for people's commands, such as `holdfast incidents`. `holdfast login` gets one for a user's password.
//!
//! Invariants:
//! - A token becomes invalid when its user is removed or gets another password, because the token's id is derived from
//!   the password's hash.
//! - A token survives a restart if the monitor has an `access_token_file`, from which the signing key is derived.

use super::{AuthUser, digest};
use api::AccessRole;
use api::access::LoggedIn;
use std::collections::HashMap;
use tokens::{Caller, LOGIN_LIFE, Tokens};

/// Issues tokens to the configured users, and checks them.
pub struct CommandLogins {
    tokens: Tokens,
    /// The id that each user's tokens carry, by the user's name.
    ids: HashMap<String, String>,
}

impl CommandLogins {
    pub fn new(secret: &str, users: &[AuthUser]) -> CommandLogins {
        let id_of = |user: &AuthUser| tokens::key_id(format!("{secret}\0{}", user.password_hash).as_bytes());
        CommandLogins {
            tokens: Tokens::new(&digest(&format!("logins at the monitor\0{secret}"))),
            ids: users.iter().map(|user| (user.username.clone(), id_of(user))).collect(),
        }
    }

    /// A token for a user whose password has been checked.
    pub fn issue(&self, username: &str) -> Option<LoggedIn> {
        let caller = Caller { subject: username.to_owned(), role: AccessRole::Viewer, worker_id: None };
        let id = self.ids.get(username)?.clone();

        let (token, end_s) = self.tokens.issue(&caller, LOGIN_LIFE, tokens::now_s(), id).ok()?;
        let expires_at = jiff::Timestamp::from_second(end_s.cast_signed()).ok()?;
        Some(LoggedIn { token, role: caller.role, expires_at })
    }

    /// Whether this token is genuine, has not expired, and was issued for the password that its user still has.
    pub fn admits(&self, token: &str) -> bool {
        let Ok(identity) = self.tokens.identify(token) else { return false };
        let matches_password = self.ids.get(&identity.subject) == Some(&identity.id);
        // `identify` accepts an expired token, and `read` does not.
        matches_password && self.tokens.read(token).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, hash: &str) -> AuthUser {
        AuthUser { username: name.into(), password_hash: hash.into(), role: None }
    }

    #[test]
    fn a_login_outlives_a_restart_but_not_its_user_or_password() {
        let token = CommandLogins::new("secret", &[user("ann", "first")]).issue("ann").unwrap().token;
        let admits = |secret, users: &[AuthUser]| CommandLogins::new(secret, users).admits(&token);

        assert!(admits("secret", &[user("ann", "first"), user("bob", "his")]));
        assert!(!admits("secret", &[user("bob", "first")]));
        assert!(!admits("secret", &[user("ann", "second")]));
        assert!(!admits("another monitor's", &[user("ann", "first")]));
    }
}
