//! Peers prove to each other that they know the cluster secret, without ever sending it.
//!
//! The exchange has three steps:
//!
//! 1. The caller sends a request without a proof, and the receiver answers with a *challenge*.
//! 2. The caller sends the request again with a *proof*. That is an HMAC over the challenge, a random nonce and the
//!    request, including the handshake if the request upgrades the connection.
//! 3. The receiver serves the request, and its answer has a proof that the receiver knows the secret too.
//!
//! No proof is accepted twice. A challenge is valid for [`CHALLENGE_LIFE`] by the receiver's monotonic clock, so the
//! hosts' clocks need not agree.
//!
//! A node may have several secrets. It makes a request's proof with the first, and accepts a proof made with any of
//! them. It makes an answer's proof with the secret that the request used.
//!
//! A proof only authenticates the start of an exchange. Data that is sent afterwards is unprotected unless TLS is on.

use super::AccessError;
use hmac::{Hmac, KeyInit, Mac};
use node_config::keyring::Keyring;
use parking_lot::{Mutex, RwLock};
use sha2::{Digest, Sha256};
use std::collections::{HashSet, VecDeque};
use std::time::{Duration, Instant};

/// The header of a 401 response that carries the challenge.
pub const CHALLENGE: &str = "x-holdfast-challenge";
/// The request header that carries the challenge, the caller's nonce and the proof, separated by spaces.
pub const PROOF: &str = "x-holdfast-proof";
/// The response header that carries the receiver's proof.
pub const ANSWER_PROOF: &str = "x-holdfast-answer-proof";
/// How long a challenge can be answered.
pub const CHALLENGE_LIFE: Duration = Duration::from_secs(30);

/// The prefix of the routes on which peers exchange pieces of project files.
pub const PIECE_PATHS: &str = "/raft/pieces";

/// The most used proofs that are remembered. Only valid proofs count, so only peers can fill the list.
const MAX_USED: usize = 8192;
/// The most used proofs that are remembered for requests to [`PIECE_PATHS`].
const MAX_USED_FOR_PIECES: usize = 65_536;

/// The nonces of the accepted proofs. Each is kept for [`CHALLENGE_LIFE`], by which time its challenge has expired.
struct UsedProofs {
    nonces: HashSet<String>,
    oldest_first: VecDeque<(Instant, String)>,
    limit: usize,
}

impl UsedProofs {
    fn with_limit(limit: usize) -> Mutex<UsedProofs> {
        Mutex::new(UsedProofs { nonces: HashSet::new(), oldest_first: VecDeque::new(), limit })
    }

    /// Records the nonce as used. Fails if it was used before, or if the list is full.
    fn use_up(&mut self, nonce: &str) -> Result<(), &'static str> {
        let now = Instant::now();
        while let Some((at, old)) = self.oldest_first.front()
            && now.duration_since(*at) > CHALLENGE_LIFE
        {
            self.nonces.remove(old);
            self.oldest_first.pop_front();
        }

        if self.nonces.contains(nonce) {
            return Err("the proof has already been used");
        }
        if self.nonces.len() >= self.limit {
            return Err("too many proofs in a short time; try again");
        }
        self.nonces.insert(nonce.to_owned());
        self.oldest_first.push_back((now, nonce.to_owned()));
        Ok(())
    }
}

/// Makes and checks challenges and proofs, with keys that are derived from the cluster secrets.
pub struct PeerSecret {
    /// One key for each cluster secret. The list is never empty.
    keys: RwLock<Vec<[u8; 32]>>,
    /// Signs this process's challenges, so that it can recognize them without storing them.
    challenge_key: [u8; 32],
    /// A challenge's time is counted in milliseconds from this instant.
    created_at: Instant,
    used: Mutex<UsedProofs>,
    /// The proofs used on [`PIECE_PATHS`]. They are kept apart, so that a large transfer can't use up the proofs that
    /// Raft needs to connect.
    used_for_pieces: Mutex<UsedProofs>,
}

impl PeerSecret {
    /// Derives the key from `secret`, and draws a random key for this process's challenges.
    pub fn new(secret: &str) -> Result<PeerSecret, AccessError> {
        let keys = RwLock::new(vec![derive_key(secret)]);
        Ok(PeerSecret {
            keys,
            challenge_key: random()?,
            created_at: Instant::now(),
            used: UsedProofs::with_limit(MAX_USED),
            used_for_pieces: UsedProofs::with_limit(MAX_USED_FOR_PIECES),
        })
    }

    /// Replaces the secrets. Challenges that are under way stay valid.
    pub(super) fn replace(&self, keyring: &Keyring) {
        *self.keys.write() = keyring.secrets().iter().map(|secret| derive_key(secret)).collect();
    }

    /// A fresh challenge.
    pub fn challenge(&self) -> Result<String, AccessError> {
        let issued = (self.created_at.elapsed().as_millis() as u64).to_be_bytes();
        let salt: [u8; 8] = random()?;
        let seal = hmac_of(&self.challenge_key, &[&issued, &salt]);
        Ok(format!("{}{}{}", hex(&issued), hex(&salt), hex(&seal[..16])))
    }

    /// Answers a challenge for this request. Returns the value of the [`PROOF`] header, and the nonce in it.
    ///
    /// `signed` lists what the proof covers besides the method and the path, such as the request's body.
    pub fn prove(
        &self,
        challenge: &str,
        method: &str,
        path: &str,
        signed: &[&[u8]],
    ) -> Result<(String, String), AccessError> {
        let nonce = hex(&random::<16>()?);
        let proof = hex(&Self::request_proof(&self.keys.read()[0], challenge, &nonce, method, path, signed));
        Ok((format!("{challenge} {nonce} {proof}"), nonce))
    }

    /// Checks a request's [`PROOF`] header, and returns the value for the answer's [`ANSWER_PROOF`] header.
    pub fn verify(
        &self,
        header: &str,
        method: &str,
        path: &str,
        signed: &[&[u8]],
    ) -> Result<String, &'static str> {
        let mut parts = header.split(' ');
        let (Some(challenge), Some(nonce), Some(proof), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err("the proof can't be read");
        };
        self.check_challenge(challenge)?;

        let made_the_proof = |key: &[u8; 32]| {
            equals_hex(&Self::request_proof(key, challenge, nonce, method, path, signed), proof)
        };
        let key = self.keys.read().iter().copied().find(made_the_proof);
        let key = match key {
            Some(key) if nonce.len() == 32 => key,
            _ => return Err("the proof is wrong: the cluster secrets differ"),
        };

        // Each proof is accepted once, so that a recorded request can't be replayed.
        let used = if path.starts_with(PIECE_PATHS) { &self.used_for_pieces } else { &self.used };
        used.lock().use_up(nonce)?;
        Ok(hex(&answer_proof(&key, challenge, nonce)))
    }

    /// Whether the answer's proof was made with one of this node's secrets. Any secret is accepted, because the order
    /// of the secrets may have changed since the request.
    pub fn is_valid_answer_proof(&self, challenge: &str, nonce: &str, proof: &str) -> bool {
        self.keys.read().iter().any(|key| equals_hex(&answer_proof(key, challenge, nonce), proof))
    }

    /// Computes the caller's proof.
    fn request_proof(
        key: &[u8],
        challenge: &str,
        nonce: &str,
        method: &str,
        path: &str,
        signed: &[&[u8]],
    ) -> [u8; 32] {
        let mut digest = Sha256::new();
        for part in signed {
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part);
        }
        let body = digest.finalize();
        hmac_of(
            key,
            &[b"request", challenge.as_bytes(), nonce.as_bytes(), method.as_bytes(), path.as_bytes(), &body],
        )
    }

    /// Fails unless this process has issued the challenge within the last [`CHALLENGE_LIFE`].
    fn check_challenge(&self, challenge: &str) -> Result<(), &'static str> {
        const STALE: &str = "the challenge is too old, or was not issued by this process; request another";
        if challenge.len() != 64 || !challenge.is_ascii() {
            return Err(STALE);
        }

        // A challenge is the hex of its time (8 bytes), a random salt (8) and a seal over both (16).
        let (plain, seal) = challenge.split_at(32);
        let bytes = unhex(plain).ok_or(STALE)?;
        let expected = hmac_of(&self.challenge_key, &[&bytes[..8], &bytes[8..]]);
        if !equals_hex(&expected[..16], seal) {
            return Err(STALE);
        }

        let issued = u64::from_be_bytes(bytes[..8].try_into().map_err(|_| STALE)?);
        let age = (self.created_at.elapsed().as_millis() as u64).saturating_sub(issued);
        if u128::from(age) > CHALLENGE_LIFE.as_millis() { Err(STALE) } else { Ok(()) }
    }
}

/// Derives the key for peers' proofs. The same secret may also sign tokens, so the secret is not used as the key
/// directly.
fn derive_key(secret: &str) -> [u8; 32] {
    hmac_of(secret.as_bytes(), &[b"holdfast cluster secret 1"])
}

/// Computes the receiver's proof.
fn answer_proof(key: &[u8], challenge: &str, nonce: &str) -> [u8; 32] {
    hmac_of(key, &[b"answer", challenge.as_bytes(), nonce.as_bytes()])
}

/// Lower-case hex.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

fn random<const N: usize>() -> Result<[u8; N], AccessError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|e| AccessError::Random(e.to_string()))?;
    Ok(bytes)
}

/// HMAC-SHA-256 over `parts`. Each part is prefixed with its length, so that `["ab", "c"]` and `["a", "bc"]` differ.
fn hmac_of(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    // This can't fail, because HMAC accepts a key of any length.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else { return [0; 32] };
    for part in parts {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

/// Compares `expected` with the hex string `given` in constant time, so that timing does not reveal where they differ.
fn equals_hex(expected: &[u8], given: &str) -> bool {
    let Some(given) = unhex(given) else { return false };
    given.len() == expected.len()
        && expected.iter().zip(&given).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> (PeerSecret, PeerSecret) {
        let secret = || PeerSecret::new("a secret that both of them know").unwrap();
        (secret(), secret())
    }

    #[test]
    fn a_proof_is_good_for_one_request_and_its_answer_proves_the_other_side() {
        let (asked, asking) = pair();
        let challenge = asked.challenge().unwrap();
        let (proof, nonce) = asking.prove(&challenge, "POST", "/raft/found", &[b"{}"]).unwrap();
        let answer = asked.verify(&proof, "POST", "/raft/found", &[b"{}"]).unwrap();
        assert!(asking.is_valid_answer_proof(&challenge, &nonce, &answer));
        assert!(!asking.is_valid_answer_proof(&challenge, &hex(&random::<16>().unwrap()), &answer));
        for (method, path, body) in [
            ("GET", "/raft/found", &b"{}"[..]),
            ("POST", "/raft/other", b"{}"),
            ("POST", "/raft/found", b"{ }"),
        ] {
            assert!(asked.verify(&proof, method, path, &[body]).is_err(), "{method} {path}");
        }
    }

    #[test]
    fn another_secret_or_process_proves_nothing() {
        let (asked, asking) = pair();
        let stranger = PeerSecret::new("a secret that nobody else knows").unwrap();
        let challenge = asked.challenge().unwrap();
        let (proof, _) = stranger.prove(&challenge, "GET", "/x", &[]).unwrap();
        assert!(asked.verify(&proof, "GET", "/x", &[]).unwrap_err().contains("secrets differ"));
        let (proof, _) = asking.prove(&asking.challenge().unwrap(), "GET", "/x", &[]).unwrap();
        assert!(asked.verify(&proof, "GET", "/x", &[]).unwrap_err().contains("challenge"));
    }

    #[test]
    fn the_answer_uses_the_secret_of_the_request() {
        let (asked, asking) = pair();
        let challenge = asked.challenge().unwrap();
        asked.keys.write().insert(0, derive_key("a secret that only one of them has"));
        let (proof, nonce) = asking.prove(&challenge, "GET", "/x", &[]).unwrap();
        assert!(asking.is_valid_answer_proof(
            &challenge,
            &nonce,
            &asked.verify(&proof, "GET", "/x", &[]).unwrap()
        ));
        asked.keys.write().pop();
        assert!(asked.verify(&proof, "GET", "/x", &[]).unwrap_err().contains("secrets differ"));
    }

    #[test]
    fn a_flood_of_pieces_leaves_proofs_for_raft() {
        let (mut asked, asking) = pair();
        asked.used_for_pieces = UsedProofs::with_limit(1);
        let challenge = asked.challenge().unwrap();
        let prove = |path| asking.prove(&challenge, "GET", path, &[]).unwrap().0;

        let first = prove(PIECE_PATHS);
        assert!(asked.verify(&first, "GET", PIECE_PATHS, &[]).is_ok());
        assert!(asked.verify(&first, "GET", PIECE_PATHS, &[]).unwrap_err().contains("already been used"));
        assert!(asked.verify(&prove(PIECE_PATHS), "GET", PIECE_PATHS, &[]).unwrap_err().contains("too many"));
        assert!(asked.verify(&prove("/raft/connect"), "GET", "/raft/connect", &[]).is_ok());
    }

    #[test]
    fn an_old_challenge_is_refused() {
        let (mut asked, asking) = pair();
        let challenge = asked.challenge().unwrap();
        let (proof, _) = asking.prove(&challenge, "GET", "/x", &[]).unwrap();
        let Some(earlier) = asked.created_at.checked_sub(CHALLENGE_LIFE + Duration::from_secs(1)) else {
            return;
        };
        asked.created_at = earlier;
        assert!(asked.verify(&proof, "GET", "/x", &[]).unwrap_err().contains("too old"));
    }

    #[test]
    fn hostile_headers_are_refused() {
        let (asked, _) = pair();
        let long = "f".repeat(100_000);
        let wide = format!("{} {} {}", "ü".repeat(32), "0".repeat(32), "0".repeat(64));
        for header in [
            "",
            " ",
            "a b c",
            "a b c d",
            &long,
            &wide,
            &format!("{} {} {}", "0".repeat(64), "0".repeat(32), "zz"),
        ] {
            assert!(asked.verify(header, "GET", "/x", &[]).is_err());
        }
    }
}
