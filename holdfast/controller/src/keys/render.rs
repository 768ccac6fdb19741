//! Derives the content of each Secret from the record and from the supplied Secrets. It calls nobody.
//!
//! Invariant: a holder gets only the credentials that it uses, and no authority's key leaves the record.

use super::issuers::append_once;
use super::record::Record;
use super::rotation::DELIVERY_S;
use super::secrets::{Files, Found, Holder};
use super::{Error, Options, Problems, names, users};
use api::access::Role;
use site::certificates::Authority;
use site::credentials::Renewal;
use site::keys::Ring;
use std::collections::BTreeSet;
use tokens::Caller;

/// What the Secrets should hold. Those that can't be derived yet are left out.
#[derive(Default)]
pub struct Rendering {
    /// The Secrets in the controller's namespace that are not supplied.
    pub secrets: Vec<(Holder, Files)>,
    /// Whether none of those was left out.
    pub is_complete: bool,
    /// The credentials of the `holdfast` command in the controller's pod.
    pub command: Option<Files>,
    /// The Secret `holdfast-ci` of each CI namespace.
    pub ci: Vec<(String, Files)>,
}

impl Rendering {
    /// Fails if a server's certificate would be replaced because the supplied Secrets are no longer `supplied_before`.
    /// The operator agrees to that by deleting the server's Secret.
    pub fn check_sources(
        &self,
        supplied_before: &BTreeSet<String>,
        found: &Found,
        namespace: &str,
    ) -> Result<(), Error> {
        for server in Holder::ALL.into_iter().filter(|server| !found.is_supplied(server.secret())) {
            let name = server.secret();
            let (Some(source), Some(present)) = (server.certificate_secret(), found.value(name, "tls.crt"))
            else {
                continue;
            };

            let has_moved = supplied_before.contains(name)
                || supplied_before.contains(source) != found.is_supplied(source);
            let rendered = self.secrets.iter().find(|(holder, _)| *holder == server);
            let next = rendered.and_then(|(_, files)| files.get("tls.crt"));
            if has_moved && next.is_none_or(|next| next != present) {
                return Err(Error::SourceChanged { name, namespace: namespace.to_owned() });
            }
        }
        Ok(())
    }
}

struct Renderer<'a> {
    record: &'a Record,
    found: &'a Found,
    options: &'a Options,
    namespace: &'a str,
    renewal: Renewal<'a>,
    now_s: u64,
}

/// Derives all Secrets, and stores the credentials that they need in `record`. `revoked` has the ids of revoked tokens.
pub fn render(
    record: &mut Record,
    found: &Found,
    options: &Options,
    namespace: &str,
    revoked: &BTreeSet<String>,
    now_s: u64,
    problems: &mut Problems,
) -> Rendering {
    let users = match found.supplied(Holder::Coordinator.secret(), "users.json") {
        Ok(None) => users::list(&mut record.hashes, &record.admin_password, found, problems),
        supplied => supplied.map(|text| text.unwrap_or_default().to_owned()),
    };
    let users = problems.note(users);

    record.issuers.follow(found, now_s);
    let renewal = Renewal::new(&record.issued, revoked, now_s);
    let mut renderer = Renderer { record, found, options, namespace, renewal, now_s };
    let mut rendering = Rendering { is_complete: true, ..Rendering::default() };
    for holder in Holder::ALL {
        if found.is_supplied(holder.secret()) {
            for key in holder.required_keys() {
                problems.note(found.supplied(holder.secret(), key));
            }
            continue;
        }

        let files = problems.note(renderer.secret_of(holder));
        match files.and_then(|files| with_users(holder, files, users.as_deref())) {
            Some(files) => rendering.secrets.push((holder, files)),
            None => rendering.is_complete = false,
        }
    }

    rendering.command = problems.note(renderer.command());
    for other in options.ci_namespaces.iter().filter(|other| *other != namespace) {
        rendering.ci.extend(problems.note(renderer.ci(other)).map(|files| (other.clone(), files)));
    }

    record.issued = renderer.renewal.finish();
    record.supplied = found.supplied_names();
    rendering
}

/// Adds the list of users to the files of a holder that checks logins. Returns `None` if that list is not known.
fn with_users(holder: Holder, mut files: Files, users: Option<&str>) -> Option<Files> {
    if matches!(holder, Holder::Coordinator | Holder::Monitor) {
        files.insert("users.json".to_owned(), users?.to_owned());
    }
    Some(files)
}

fn files<const N: usize>(entries: [(&str, String); N]) -> Files {
    entries.into_iter().map(|(key, text)| (key.to_owned(), text)).collect()
}

/// The token that a client sends, out of those that a server accepts.
fn first_line(text: &str) -> String {
    text.trim().lines().next().unwrap_or_default().to_owned()
}

impl<'a> Renderer<'a> {
    /// The files of `holder`, except for the list of users.
    fn secret_of(&mut self, holder: Holder) -> Result<Files, Error> {
        use Holder::{Coordinator, Monitor, Recovery};
        let namespace = self.namespace;

        let mut content = match holder {
            Coordinator => files([
                ("ca.crt", self.authorities(&[Coordinator])?),
                ("token.keyring", self.record.tokens.text()),
                ("cluster.keyring", self.record.cluster.text()),
            ]),
            Monitor => files([
                ("ca.crt", self.authorities(&[Coordinator, Monitor, Recovery])?),
                ("token", self.token("monitor", namespace, Role::Viewer)?),
                ("access.token", self.monitor_tokens()?),
            ]),
            Recovery => files([
                ("ca.crt", self.authorities(&[Coordinator, Monitor, Recovery])?),
                ("token", self.token("recovery", namespace, Role::Operator)?),
                ("webhook.token", self.webhook_tokens()?),
                ("monitor.token", first_line(&self.monitor_tokens()?)),
            ]),
            Holder::Worker => files([
                ("ca.crt", self.authorities(&[Coordinator])?),
                ("token", self.token("worker", namespace, Role::Worker)?),
            ]),
            Holder::Prometheus => files([
                ("ca.crt", self.authorities(&[Coordinator, Monitor, Recovery])?),
                ("token", self.token("prometheus", namespace, Role::Viewer)?),
                ("monitor.token", first_line(&self.monitor_tokens()?)),
            ]),
            Holder::Alertmanager => files([
                ("ca.crt", self.authorities(&[Recovery])?),
                ("webhook.token", first_line(&self.webhook_tokens()?)),
            ]),
            Holder::Admin => self.admin()?,
            Holder::Ci => self.ci(namespace)?,
        };

        if matches!(holder, Coordinator | Monitor | Recovery) {
            content.extend(self.certificate(holder)?);
        }
        Ok(content)
    }

    fn command(&mut self) -> Result<Files, Error> {
        Ok(files([
            ("ca.crt", self.authorities(&[Holder::Coordinator, Holder::Monitor, Holder::Recovery])?),
            ("token", self.token("admin", self.namespace, Role::Admin)?),
            ("monitor.token", first_line(&self.monitor_tokens()?)),
            ("recovery.token", first_line(&self.webhook_tokens()?)),
        ]))
    }

    fn admin(&mut self) -> Result<Files, Error> {
        let mut content = self.command()?;
        content.extend(files([("monitor-ca.crt", self.authorities(&[Holder::Monitor])?)]));

        // A supplied list of users does not have the record's password.
        if !self.found.is_supplied(Holder::Coordinator.secret()) {
            let password = self.record.admin_password.clone();
            content.extend(files([("username", site::users::ADMIN.to_owned()), ("password", password)]));
        }
        Ok(content)
    }

    /// The files for the jobs in `namespace`. Each namespace has its own token, so that it can be revoked alone.
    fn ci(&mut self, namespace: &str) -> Result<Files, Error> {
        let found = self.found;
        let name = Holder::Ci.secret();
        if let (Some(authorities), Some(token)) =
            (found.supplied(name, "ca.crt")?, found.supplied(name, "token")?)
        {
            return Ok(files([("ca.crt", authorities.to_owned()), ("token", token.to_owned())]));
        }

        Ok(files([
            ("ca.crt", self.authorities(&[Holder::Coordinator])?),
            ("token", self.token("ci", namespace, Role::Operator)?),
        ]))
    }

    fn token(&mut self, name: &str, namespace: &str, role: Role) -> Result<String, Error> {
        let caller = Caller { subject: format!("{name}@{namespace}"), role, worker_id: None };
        Ok(self.renewal.token(&caller, &self.record.token_secret(self.found)?)?)
    }

    /// The tokens that the monitor accepts of programs, one on each line.
    fn monitor_tokens(&self) -> Result<String, Error> {
        let supplied = self.found.supplied(Holder::Monitor.secret(), "access.token")?;
        Ok(supplied.map_or_else(|| self.record.monitor_token.text(), str::to_owned))
    }

    /// The tokens that the daemon accepts, one on each line.
    fn webhook_tokens(&self) -> Result<String, Error> {
        let supplied = self.found.supplied(Holder::Recovery.secret(), "webhook.token")?;
        Ok(supplied.map_or_else(|| self.record.webhook_token.text(), str::to_owned))
    }

    /// The TLS file `key` of a server, if the user supplies its certificate.
    fn supplied_tls_file(&self, server: Holder, key: &'static str) -> Result<Option<&'a str>, Error> {
        let found = self.found;
        match (found.supplied(server.secret(), key)?, server.certificate_secret()) {
            (None, Some(name)) => found.supplied(name, key),
            (text, _) => Ok(text),
        }
    }

    fn own_authorities(&self, server: Holder) -> &'a Ring<Authority> {
        let record = self.record;
        if server == Holder::Coordinator { &record.nodes_ca } else { &record.monitor_ca }
    }

    /// The certificates of the authorities that a client of these servers must trust.
    fn authorities(&self, servers: &[Holder]) -> Result<String, Error> {
        let mut all = String::new();
        for &server in servers {
            let supplied = self.supplied_tls_file(server, "ca.crt")?;
            let text = supplied.map_or_else(|| self.own_authorities(server).text(), str::to_owned);
            append_once(&mut all, &text);
            if let Some(former) = self.record.issuers.former_authorities(server) {
                append_once(&mut all, former);
            }
        }
        Ok(all)
    }

    /// The certificate and the key of a server.
    fn certificate(&mut self, server: Holder) -> Result<Files, Error> {
        let pair = |certificate: &str, key: &str| {
            files([("tls.crt", certificate.to_owned()), ("tls.key", key.to_owned())])
        };
        let found = self.found;
        let present = found.value(server.secret(), "tls.crt").zip(found.value(server.secret(), "tls.key"));

        // A server keeps its certificate until everybody trusts the new one's authority, unless it would expire first.
        if self.record.issuers.is_too_new(server)
            && let Some((certificate, key)) = present
            && site::certificates::expiry_s(certificate).is_some_and(|at_s| at_s > self.now_s + DELIVERY_S)
        {
            return Ok(pair(certificate, key));
        }
        if let Some(certificate) = self.supplied_tls_file(server, "tls.crt")?
            && let Some(key) = self.supplied_tls_file(server, "tls.key")?
        {
            return Ok(pair(certificate, key));
        }

        // After the record was lost, a server keeps its certificate until everybody trusts the new authority.
        let authorities = self.own_authorities(server);
        if !authorities.used.can_sign()
            && let Some((certificate, key)) = present
        {
            return Ok(pair(certificate, key));
        }
        let authority = authorities.all().find(|it| it.can_sign()).unwrap_or(&authorities.used);

        // The monitor and the daemon don't report their keys. So they get a new certificate in each step of a rotation,
        // and a handshake shows whether their pod has the files of that step.
        let generation = if server == Holder::Coordinator { 0 } else { self.record.generation };
        let hosts = names::of(server, self.options, self.namespace);
        let name = format!("{}@{}-{generation}", server.secret(), site::digest(hosts.join(" ")));

        let pem = self.renewal.certificate(&name, authority, &hosts)?;
        let (certificate, key) = pem.split_at(pem.rfind("-----BEGIN").unwrap_or_default());
        Ok(pair(certificate, key))
    }
}
