//! Access tokens: a subject, a role and an expiry, signed with the secret that all nodes share.
//!
//! The algorithm is always HS256, whatever a token's own header asks for. A token is accepted for [`LEEWAY_SECONDS`]
//! after its expiry, because the verifier's clock may differ from the signer's.
//!
//! A *login* is the token that a person gets for a password. It carries a *stamp*, a value that identifies that
//! password, so that a node can refuse the login once the password has changed.

pub mod clock;
mod hs256;

pub use clock::now_s;

use api::access::Role;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::time::Duration;

/// Clocks may differ by this much.
pub const LEEWAY_SECONDS: u64 = 60;
/// How long a login lasts.
pub const LOGIN_LIFE: Duration = Duration::from_secs(12 * 3600);
/// The longest life of a token.
pub const MAX_LIFE: Duration = Duration::from_secs(10 * 366 * 24 * 3600);
/// A longer token is refused unread.
const MAX_TOKEN_BYTES: usize = 4096;
const ISSUER: &str = "holdfast";

/// Who a request comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The user, the token's subject, or the peer.
    pub subject: String,
    /// What the caller may do.
    pub role: Role,
    /// The only worker that the caller may act as; none if it may act as any.
    pub worker_id: Option<String>,
}

impl Caller {
    /// Any caller, on a node that requires no login.
    pub fn anybody() -> Caller {
        Caller { subject: "anybody".into(), role: Role::Admin, worker_id: None }
    }

    /// Another node.
    pub fn peer() -> Caller {
        Caller { subject: "a peer".into(), role: Role::Node, worker_id: None }
    }

    /// Whether the caller may act as the worker `worker_id`.
    pub fn may_be(&self, worker_id: &str) -> bool {
        self.worker_id.as_deref().is_none_or(|own| own == worker_id)
    }
}

/// What a token says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Claims {
    /// The issuer, which is always [`ISSUER`].
    iss: String,
    /// The subject: the token's owner.
    sub: String,
    role: Role,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    worker_id: Option<String>,
    /// When the token was issued, in Unix seconds.
    iat: u64,
    /// When the token expires, in Unix seconds.
    exp: u64,
    /// The token's id.
    jti: String,
    /// Set only in a login token, to a stamp that identifies the user's password at that time. Earlier releases neither
    /// set nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    login: Option<String>,
}

impl Claims {
    fn new(caller: &Caller, life: Duration, now_s: u64, id: String) -> Claims {
        Claims {
            iss: ISSUER.into(),
            sub: caller.subject.clone(),
            role: caller.role,
            worker_id: caller.worker_id.clone(),
            iat: now_s,
            exp: now_s + life.min(MAX_LIFE).as_secs(),
            jti: id,
            login: None,
        }
    }
}

/// What a valid token says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// The token's owner.
    pub caller: Caller,
    /// The token's id (the `jti` claim).
    pub id: String,
    /// When the token was issued, in Unix seconds.
    pub issued_s: u64,
    /// The token's expiry in Unix seconds.
    pub expires_s: u64,
    /// Identifies the password that a login was made with. Programs' tokens and earlier releases' logins have no stamp.
    pub password_stamp: Option<String>,
}

impl Credential {
    /// The token's total lifetime in seconds.
    pub const fn life_s(&self) -> u64 {
        self.expires_s.saturating_sub(self.issued_s)
    }

    /// Whether it is a person's login. Logins of earlier releases can be recognized only by their lifetime.
    pub const fn is_login(&self) -> bool {
        self.password_stamp.is_some() || self.life_s() == LOGIN_LIFE.as_secs()
    }
}

/// Why a token is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token has expired.
    #[error(
        "the token has expired; log in again with `holdfast login`, or create a new one with `coordinator token`"
    )]
    Expired,
    /// The token is not signed with this cluster's secret.
    #[error("the token is not signed with this cluster's secret (jwt_secret must be the same on all nodes)")]
    Signature,
    /// An admin has revoked the token.
    #[error(
        "the token has been revoked; log in again with `holdfast login`, or create a new one with `holdfast token`"
    )]
    Revoked,
    /// The user of a login is not in the node's config.
    #[error("the token is a login of {0}, who is not in this node's `auth_users`; log in as another user")]
    UserRemoved(String),
    /// The user of a login has a new password, or was removed for a time.
    #[error(
        "the token is a login from before {0} got a new password or was added again; log in again with `holdfast login`"
    )]
    UserChanged(String),
    /// The text is no token that this program issues.
    #[error("the token can't be read: {0}")]
    Malformed(String),
}

/// What identifies a token without giving it away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenIdentity {
    /// The token's id (the `jti` claim).
    pub id: String,
    /// The token's owner.
    pub subject: String,
    /// The token's expiry in Unix seconds.
    pub expires_s: u64,
}

/// A short name for a secret or a certificate, which may be shown and compared.
pub fn key_id(secret_or_der: &[u8]) -> String {
    let hash = Sha256::new().chain_update(b"holdfast key id 1\0").chain_update(secret_or_der).finalize();
    hash[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Signs and reads tokens.
pub struct Tokens {
    /// `None` if the secret is empty.
    signing_key: Option<EncodingKey>,
    /// The keys that verify tokens: that of the signing secret, and those added by [`Tokens::accepting`].
    accepted_keys: Vec<DecodingKey>,
    rules: Validation,
}

impl Tokens {
    /// Signs and verifies with `secret`. An empty secret signs nothing and verifies nothing.
    pub fn new(secret: &[u8]) -> Tokens {
        hs256::install();
        let mut rules = Validation::new(Algorithm::HS256);
        // `credential` judges the expiry, because the library knows only the host's clock.
        rules.validate_exp = false;
        rules.set_issuer(&[ISSUER]);
        rules.set_required_spec_claims(&["exp", "iss", "sub"]);
        rules.validate_aud = false;
        let signing_key = EncodingKey::from_secret(secret).ok();
        Tokens { signing_key, accepted_keys: Vec::new(), rules }.accepting(secret)
    }

    /// Also accepts the tokens that `secret` has signed.
    pub fn accepting(mut self, secret: &[u8]) -> Tokens {
        self.accepted_keys.extend(DecodingKey::from_secret(secret).ok());
        self
    }

    /// Signs a token for `caller` that lasts for `life`. Returns the token and its expiry in Unix seconds.
    pub fn issue(
        &self,
        caller: &Caller,
        life: Duration,
        now_s: u64,
        id: String,
    ) -> Result<(String, u64), TokenError> {
        self.sign(&Claims::new(caller, life, now_s, id))
    }

    /// Signs a login token for a user who has given the password with this stamp.
    pub fn issue_login(
        &self,
        user: &Caller,
        password_stamp: String,
        now_s: u64,
        id: String,
    ) -> Result<(String, u64), TokenError> {
        self.sign(&Claims { login: Some(password_stamp), ..Claims::new(user, LOGIN_LIFE, now_s, id) })
    }

    fn sign(&self, claims: &Claims) -> Result<(String, u64), TokenError> {
        let no_key = || TokenError::Malformed("the secret to sign it with is empty".into());
        let key = self.signing_key.as_ref().ok_or_else(no_key)?;
        let text = jsonwebtoken::encode(&Header::new(Algorithm::HS256), claims, key)
            .map_err(|e| TokenError::Malformed(e.to_string()))?;
        Ok((text, claims.exp))
    }

    /// Verifies a token and returns its owner.
    pub fn read(&self, token: &str) -> Result<Caller, TokenError> {
        Ok(self.credential(token)?.caller)
    }

    /// Verifies a token and returns all that it says.
    pub fn credential(&self, token: &str) -> Result<Credential, TokenError> {
        let credential = self.signed_credential(token)?;
        if credential.expires_s < now_s().saturating_sub(LEEWAY_SECONDS) {
            return Err(TokenError::Expired);
        }
        Ok(credential)
    }

    /// Returns what a correctly signed token says, even if it has expired. That names a caller, but must not admit one.
    pub fn signed_credential(&self, token: &str) -> Result<Credential, TokenError> {
        let claims = self.decode(token)?;
        Ok(Credential {
            caller: Caller { subject: claims.sub, role: claims.role, worker_id: claims.worker_id },
            id: claims.jti,
            issued_s: claims.iat,
            expires_s: claims.exp,
            password_stamp: claims.login,
        })
    }

    /// Verifies a token's signature and identifies it, even if it has expired.
    pub fn identify(&self, token: &str) -> Result<TokenIdentity, TokenError> {
        let claims = self.decode(token)?;
        Ok(TokenIdentity { id: claims.jti, subject: claims.sub, expires_s: claims.exp })
    }

    /// Returns the claims of a token that is correctly signed, even if it has expired.
    fn decode(&self, token: &str) -> Result<Claims, TokenError> {
        use jsonwebtoken::errors::ErrorKind;
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::Malformed(format!("it is longer than {MAX_TOKEN_BYTES} bytes")));
        }

        // A wrong signature may only mean that another accepted key signed the token, so try the next key. Any other
        // result is final.
        let read = self
            .accepted_keys
            .iter()
            .map(|key| jsonwebtoken::decode::<Claims>(token, key, &self.rules))
            .find(|read| !read.as_ref().is_err_and(|e| matches!(e.kind(), ErrorKind::InvalidSignature)))
            .ok_or(TokenError::Signature)?;
        let claims = read.map(|data| data.claims).map_err(|e| match e.kind() {
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => TokenError::Signature,
            _ => TokenError::Malformed(e.to_string()),
        })?;

        if claims.role == Role::Node {
            return Err(TokenError::Malformed(
                "a token can't have the role of a node; nodes authenticate differently".into(),
            ));
        }
        Ok(claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";

    fn caller(role: Role, worker_id: Option<&str>) -> Caller {
        Caller { subject: "ann".into(), role, worker_id: worker_id.map(str::to_owned) }
    }

    fn issue(caller: &Caller, now_s: u64) -> String {
        Tokens::new(SECRET).issue(caller, Duration::from_secs(100), now_s, "1".into()).unwrap().0
    }

    #[test]
    fn a_token_says_who_and_what() {
        let tokens = Tokens::new(SECRET);
        for who in [caller(Role::Admin, None), caller(Role::Worker, Some("w1"))] {
            assert_eq!(tokens.read(&issue(&who, now_s())).unwrap(), who);
        }
    }

    #[test]
    fn the_first_secret_signs_and_all_are_accepted() {
        let (both, who) = (Tokens::new(b"the new secret").accepting(SECRET), caller(Role::Admin, None));
        assert_eq!(both.read(&issue(&who, now_s())).unwrap(), who);
        assert_eq!(both.read(&issue(&who, 0)), Err(TokenError::Expired));
        assert_eq!(both.identify(&issue(&who, 0)).unwrap().expires_s, 100);
        let (fresh, _) = both.issue(&who, LOGIN_LIFE, now_s(), "2".into()).unwrap();
        assert_eq!(Tokens::new(SECRET).identify(&fresh), Err(TokenError::Signature));
        assert_eq!(both.credential(&fresh).unwrap().id, "2");
    }

    #[test]
    fn key_ids_are_the_same_in_every_release() {
        assert_eq!(key_id(SECRET), "3999dbb41b12242e");
    }

    #[test]
    fn an_old_one_and_a_foreign_one_are_refused() {
        let tokens = Tokens::new(SECRET);
        let who = caller(Role::Admin, None);
        let (now, life) = (now_s(), 100);
        assert_eq!(tokens.read(&issue(&who, now - life - LEEWAY_SECONDS - 5)), Err(TokenError::Expired));
        assert!(tokens.read(&issue(&who, now - life - LEEWAY_SECONDS + 30)).is_ok(), "within the leeway");
        let other = Tokens::new(b"another secret of the same length");
        assert_eq!(other.read(&issue(&who, now)), Err(TokenError::Signature));
    }

    #[test]
    fn the_algorithm_is_not_the_tokens_to_choose() {
        let tokens = Tokens::new(SECRET);
        let token = issue(&caller(Role::Viewer, None), now_s());
        let parts: Vec<&str> = token.split('.').collect();
        // {"alg":"none","typ":"JWT"}
        let none = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0";
        for forged in [format!("{none}.{}.", parts[1]), format!("{none}.{}.{}", parts[1], parts[2])] {
            assert!(tokens.read(&forged).is_err(), "{forged}");
        }
        let claims = Claims {
            iss: ISSUER.into(),
            sub: "ann".into(),
            role: Role::Admin,
            worker_id: None,
            iat: now_s(),
            exp: now_s() + 100,
            jti: "1".into(),
            login: None,
        };
        let key = EncodingKey::from_secret(SECRET).unwrap();
        // {"alg":"HS512","typ":"JWT"}
        let message = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).unwrap();
        let parts: Vec<&str> = message.split('.').collect();
        let other = format!("eyJhbGciOiJIUzUxMiIsInR5cCI6IkpXVCJ9.{}.{}", parts[1], parts[2]);
        assert_eq!(tokens.read(&other), Err(TokenError::Signature), "another algorithm");
    }

    #[test]
    fn a_changed_role_breaks_the_signature() {
        let token = issue(&caller(Role::Viewer, None), now_s());
        let admin = issue(&caller(Role::Admin, None), now_s());
        let (t, a): (Vec<&str>, Vec<&str>) = (token.split('.').collect(), admin.split('.').collect());
        let forged = format!("{}.{}.{}", t[0], a[1], t[2]);
        assert_eq!(Tokens::new(SECRET).read(&forged), Err(TokenError::Signature));
    }

    #[test]
    fn garbage_and_node_tokens_are_refused() {
        let tokens = Tokens::new(SECRET);
        for text in ["", ".", "..", "a.b.c", "ünicode", &"x".repeat(10_000)] {
            assert!(matches!(tokens.read(text), Err(TokenError::Malformed(_))), "{text}");
        }
        assert!(tokens.read(&issue(&caller(Role::Node, None), now_s())).is_err());
    }

    #[test]
    fn an_empty_secret_signs_nothing_and_verifies_nothing() {
        let admin = caller(Role::Admin, None);
        let life = Duration::from_secs(100);
        let (token, _) = Tokens::new(SECRET).issue(&admin, life, now_s(), "1".into()).unwrap();
        let empty = Tokens::new(b"");

        assert!(empty.issue(&admin, life, now_s(), "2".into()).is_err());
        assert_eq!(empty.read(&token), Err(TokenError::Signature));
    }
}
