//! `holdfast site user`: changes who may log in, on nodes and monitor alike.

use super::apply::{ApplyCommand, SiteRun};
use super::shell_path;
use api::access::Role;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use cli_base::{CliError, password, print};
use site::bundle::NODE_PORT;
use site::folder::Folder;
use site::users::{ADMIN, User};
use std::path::{Path, PathBuf};

#[derive(Debug, clap::Subcommand)]
pub enum UserCommand {
    /// Add a user, or give one a new password and role. The password is asked for, or read from standard input.
    ///
    /// The nodes restart one at a time, and then the monitor.
    Add {
        #[command(flatten)]
        change: UserChange,
        /// What the user may do on the nodes. Every role may read the monitor's pages.
        #[arg(long, value_parser = role_parser())]
        role: Role,
    },
    /// Remove a user, which also ends their logins.
    ///
    /// The nodes restart one at a time, and then the monitor.
    Remove(UserChange),
    /// List the users in the site's folder.
    List {
        /// The site's folder.
        folder: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub struct UserChange {
    /// The site's folder.
    folder: PathBuf,
    /// The name with which the user logs in.
    name: String,
    /// Leave these hosts as they are, for example while they are down.
    #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
    skip: Vec<String>,
    /// Change the folder alone. Then install the bundles of the nodes and the monitor.
    #[arg(long)]
    no_ssh: bool,
    /// How long each wait may take.
    #[arg(long, value_name = "N", default_value_t = 300)]
    timeout_seconds: u64,
}

fn role_parser() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(["admin", "operator", "viewer"])
        .try_map(|name| Role::named(&name).ok_or("no role"))
}

impl UserCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            UserCommand::Add { change, role } => change.add(role).await?,
            UserCommand::Remove(change) => change.remove().await?,
            UserCommand::List { folder } => list(&folder)?,
        }
        Ok(0)
    }
}

impl UserChange {
    async fn add(&self, role: Role) -> Result<(), CliError> {
        let mut run = self.open()?;
        let password = password::read_password()?;
        let password_hash = listener::passwords::hash(&password).map_err(CliError::Usage)?;

        let earlier = run.site.state.users.insert(self.name.clone(), User { role, password_hash });
        if let Some(earlier) = earlier {
            let name = print::name(&self.name);
            print::out(&format!(
                "{name} is already a user ({}), and gets this password and the role {role}.",
                earlier.role
            ));
        }
        self.apply(&mut run).await?;

        let site = &run.site;
        let name = program::shell_word(&self.name);
        print::out(&format!(
            "Give {name} the files nodes-ca.pem and monitor-ca.pem from {}. On their own machine, they log in with:\n  \
             holdfast login --user {name} --coordinators {} --ca nodes-ca.pem --monitor {} --monitor-ca monitor-ca.pem",
            shell_path(&self.folder.join("client")),
            site.urls(NODE_PORT).join(","),
            site.monitor_url(),
        ));
        Ok(())
    }

    async fn remove(&self) -> Result<(), CliError> {
        let mut run = self.open()?;
        let name = print::name(&self.name);
        if run.site.state.users.remove(&self.name).is_none() {
            let folder = shell_path(&self.folder);
            return Err(CliError::NotSo(format!(
                "{name} is no user in {folder}; `holdfast site user list {folder}` shows them. To finish an interrupted \
                 removal, run `holdfast site apply {folder}`"
            )));
        }

        let is_in_force = self.apply(&mut run).await?;
        if !is_in_force {
            return Ok(());
        }

        print::out(&format!("{name} can no longer log in. Tokens that they made stay valid."));
        let has_old_node = run.site.description.nodes.iter().any(|node| run.outdated_hosts.contains(node));
        let note_on_logins = if has_old_node {
            "warning: some nodes run 0.2.0, and accept their logins for up to 12 more hours."
        } else {
            "Their logins have ended, except any from 0.2.0, which last 12 hours."
        };
        print::out(&format!(
            "{note_on_logins} To end all logins and tokens at once: holdfast site rotate {} token-secret",
            shell_path(&self.folder)
        ));
        Ok(())
    }

    /// Opens the site's folder, and checks the user's name.
    fn open(&self) -> Result<SiteRun, CliError> {
        let run = SiteRun::open(ApplyCommand {
            folder: self.folder.clone(),
            skip: self.skip.clone(),
            timeout_seconds: self.timeout_seconds,
            ..ApplyCommand::default()
        })?;
        run.site.check_user_name(&self.name)?;
        Ok(run)
    }

    /// Saves the changed users, and applies the site. Returns true if all nodes and the monitor have the change.
    async fn apply(&self, run: &mut SiteRun) -> Result<bool, CliError> {
        // `refresh` begins a new revision, because the users have changed. It could also replace revoked tokens, but the
        // cluster has not been asked for those.
        let no_revoked_tokens = std::collections::BTreeSet::new();
        run.site.refresh(&no_revoked_tokens, tokens::now_s())?;
        if self.no_ssh {
            run.folder.save(&run.site)?;
            print::out(
                "Only the folder has the change. Now write and install the bundles of the nodes and the monitor.",
            );
            return Ok(false);
        }

        run.converge().await?;

        // Only the nodes and the monitor check logins, so other skipped hosts don't matter.
        let description = &run.site.description;
        let mut without_change = self.skip.clone();
        without_change.retain(|host| description.nodes.contains(host) || *host == description.monitor);
        if !without_change.is_empty() {
            print::out(&format!(
                "warning: {} was skipped, and still has the earlier list of users. When it is back, run: holdfast site apply {}",
                without_change.join(", "),
                shell_path(&self.folder)
            ));
        }
        Ok(without_change.is_empty())
    }
}

/// Prints the admin, the users from `holdfast site user add`, and the users that site.json lists itself.
fn list(folder: &Path) -> Result<(), CliError> {
    let (_, site) = Folder::open(folder, tokens::now_s())?;

    let mut rows = vec![[ADMIN.to_owned(), Role::Admin.to_string()]];
    for (name, user) in &site.state.users {
        rows.push([print::name(name), user.role.to_string()]);
    }
    for (name, key) in site.users_in_description() {
        rows.push([print::name(name), format!("see `{key}` in site.json")]);
    }

    print::table(["USER", "ROLE"], rows);
    Ok(())
}
