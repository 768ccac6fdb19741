//! The people who may log in: the admin, and the entries `NAME.ROLE: PASSWORD` of the Secret `holdfast-users`.
//!
//! Invariant: a password keeps its hash. A new hash would restart the nodes, and end the user's logins.

use super::secrets::{Found, Holder, USERS};
use super::{Error, Problems};
use api::access::Role;
use listener::passwords;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use site::users::ADMIN;
use std::collections::BTreeMap;

/// The list reaches the programs in one variable, which Linux limits to 128 KiB.
const MAX_USERS: usize = 400;
const MAX_NAME_BYTES: usize = 128;

/// The hash of a password.
#[derive(Clone, Serialize, Deserialize)]
pub struct Hashed {
    hash: String,
    /// A digest of the hash and its password, which shows quickly whether the password has changed.
    check: String,
}

/// The hashes by the user's name.
pub type Hashes = BTreeMap<String, Hashed>;

/// Builds the value of `auth_users`.
struct List<'a> {
    previous: &'a Hashes,
    hashes: Hashes,
    users: Vec<Value>,
}

/// Returns the value of `auth_users`, and updates `hashes`. An invalid entry is noted in `problems` and left out.
pub fn list(
    hashes: &mut Hashes,
    admin_password: &str,
    found: &Found,
    problems: &mut Problems,
) -> Result<String, Error> {
    let admin = Holder::Admin.secret();
    let supplied_name = if found.is_supplied(admin) { found.value(admin, "username") } else { None };
    let admin_name = supplied_name.map_or(ADMIN, str::trim);
    let admin_password = found.supplied(admin, "password")?.unwrap_or(admin_password);
    let entries = found.get(USERS).map(|secret| &secret.files);
    if entries.is_none() && found.is_supplied(USERS) {
        return Err(Error::Awaited { name: USERS });
    }

    let mut list = List { previous: hashes, hashes: Hashes::new(), users: Vec::new() };
    list.add(admin_name, Role::Admin, admin_password).map_err(|why| {
        let is_name_valid = api::name::fault(admin_name, MAX_NAME_BYTES).is_none();
        let key = if is_name_valid { "password" } else { "username" };
        Error::InvalidKey { name: admin, key: key.to_owned(), why }
    })?;
    for (key, password) in entries.into_iter().flatten() {
        let added = parse_key(key).and_then(|(name, role)| list.add(name, role, password));
        problems.note(added.map_err(|why| Error::InvalidKey { name: USERS, key: key.clone(), why }));
    }

    let text = json!(list.users).to_string();
    *hashes = list.hashes;
    Ok(text)
}

/// Splits `NAME.ROLE`.
fn parse_key(key: &str) -> Result<(&str, Role), String> {
    let (name, role) = key.rsplit_once('.').unwrap_or_default();
    match Role::named(role) {
        Some(role @ (Role::Admin | Role::Operator | Role::Viewer)) => Ok((name, role)),
        _ => Err("it must be a user's name followed by .admin, .operator or .viewer".to_owned()),
    }
}

impl List<'_> {
    /// Adds a user. `password` may also be the hash of one.
    fn add(&mut self, name: &str, role: Role, password: &str) -> Result<(), String> {
        if let Some(why) = api::name::fault(name, MAX_NAME_BYTES) {
            return Err(format!("the user's name {why}"));
        }
        if self.hashes.contains_key(name) {
            return Err(format!("{name} is a user already"));
        }
        if self.users.len() >= MAX_USERS {
            return Err(format!("there are {MAX_USERS} users already"));
        }

        // A value from a file usually ends with a line break, which nobody can type at a login.
        let password = password.trim_end_matches(['\r', '\n']);
        let check_of = |hash: &str| site::digest(format!("{hash}{password}"));
        let hash = match self.previous.get(name) {
            _ if passwords::is_hash(password) => password.to_owned(),
            Some(old) if old.check == check_of(&old.hash) => old.hash.clone(),
            _ => passwords::hash(password)?,
        };

        self.users.push(json!({"username": name, "role": role, "password_hash": hash}));
        self.hashes.insert(name.to_owned(), Hashed { check: check_of(&hash), hash });
        Ok(())
    }
}
