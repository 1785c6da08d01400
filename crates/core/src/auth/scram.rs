//! The server's side of SCRAM (RFC 5802 and RFC 7677), without channel binding.
#![allow(missing_docs, reason = "exported only to our other crates")]

use std::num::NonZeroU32;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::AuthError;

/// The fewest that Kafka clients accept. API keys are random, so more would not protect them better.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hash {
    Sha256,
    Sha512,
}

impl Hash {
    fn algorithms(self) -> (pbkdf2::Algorithm, hmac::Algorithm) {
        match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        }
    }

    fn digest(self, bytes: &[u8]) -> digest::Digest {
        digest::digest(self.algorithms().1.digest_algorithm(), bytes)
    }

    fn sign(self, key: &[u8], message: &str) -> hmac::Tag {
        let key = hmac::Key::new(self.algorithms().1, key);
        hmac::sign(&key, message.as_bytes())
    }
}

/// Checks a client's proof, but cannot make one. Both keys are in base64.
#[derive(Clone, Serialize, Deserialize)]
struct Verifier {
    stored_key: String,
    server_key: String,
}

impl Verifier {
    fn new(hash: Hash, secret: &str, salt: &[u8]) -> Self {
        let (pbkdf2, hmac) = hash.algorithms();
        let mut salted = Zeroizing::new(vec![0; hmac.digest_algorithm().output_len()]);
        pbkdf2::derive(pbkdf2, ITERATIONS, salt, secret.as_bytes(), &mut salted);
        let client_key = hash.sign(&salted, "Client Key");
        Self {
            stored_key: BASE64_STANDARD.encode(hash.digest(client_key.as_ref())),
            server_key: BASE64_STANDARD.encode(hash.sign(&salted, "Server Key")),
        }
    }
}

/// What is stored of a secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Verifiers {
    sha256: Verifier,
    sha512: Verifier,
}

impl Verifiers {
    /// Takes a few milliseconds.
    pub fn new(secret: &str, salt: &[u8]) -> Self {
        Self {
            sha256: Verifier::new(Hash::Sha256, secret, salt),
            sha512: Verifier::new(Hash::Sha512, secret, salt),
        }
    }
}

/// Splits the GS2 header (RFC 5801) off a message. Returns its authorization id, which may be empty, and the rest.
pub fn split_header(message: &str) -> Result<(String, &str), AuthError> {
    let mut parts = message.splitn(3, ',');
    let why = match (parts.next(), parts.next(), parts.next()) {
        (Some("n" | "y"), Some(""), Some(rest)) => return Ok((String::new(), rest)),
        (Some("n" | "y"), Some(id), Some(rest)) if id.starts_with("a=") => {
            return Ok((id[2..].replace("=2C", ",").replace("=3D", "="), rest));
        }
        (Some(flag), ..) if flag.starts_with("p=") => "SASL channel binding is not offered",
        _ => "the SASL message does not start with a GS2 header, such as `n,,`",
    };
    Err(AuthError::unauthenticated(why))
}

fn malformed(which: &str) -> AuthError {
    AuthError::unauthenticated(format!("the client's {which} SCRAM message is malformed"))
}

/// The client's first message.
pub struct Opening<'a> {
    /// Not unescaped: the names that we know have no `,` or `=`.
    pub name: &'a str,
    header: &'a str,
    bare: &'a str,
    nonce: &'a str,
}

impl<'a> Opening<'a> {
    /// Optional extensions, such as Kafka's `tokenauth`, are ignored.
    pub fn parse(message: &'a str) -> Result<Self, AuthError> {
        let (acts_as, bare) = split_header(message)?;
        let mut attributes = bare.split(',');
        let mut next = |prefix| attributes.next()?.strip_prefix(prefix);
        let (name, nonce) = (next("n=").zip(next("r=")))
            .filter(|(_, nonce)| !nonce.is_empty())
            .ok_or_else(|| malformed("first"))?;
        if !acts_as.is_empty() && acts_as != name {
            let why = "the SASL authorization id must be empty or the SCRAM user name";
            return Err(AuthError::unauthenticated(why));
        }
        Ok(Self {
            name,
            header: &message[..message.len() - bare.len()],
            bare,
            nonce,
        })
    }

    /// The server's first message, and what checks the reply to it. `random` is printable and has no comma.
    pub fn challenge(&self, hash: Hash, salt: &[u8], random: &str) -> (String, Challenge) {
        let nonce = format!("{}{random}", self.nonce);
        let salt = BASE64_STANDARD.encode(salt);
        let message = format!("r={nonce},s={salt},i={ITERATIONS}");
        let challenge = Challenge {
            hash,
            binding: BASE64_STANDARD.encode(self.header),
            // Before 2.6.1, librdkafka repeats its own part.
            nonces: [format!("{}{nonce}", self.nonce), nonce],
            transcript: format!("{},{message}", self.bare),
        };
        (message, challenge)
    }
}

/// An exchange that waits for the client's proof.
pub struct Challenge {
    hash: Hash,
    binding: String,
    nonces: [String; 2],
    transcript: String,
}

impl Challenge {
    /// Checks the client's final message, and returns the server's.
    pub fn verify(&self, verifiers: &Verifiers, message: &str) -> Result<String, AuthError> {
        let verifier = match self.hash {
            Hash::Sha256 => &verifiers.sha256,
            Hash::Sha512 => &verifiers.sha512,
        };
        let decode = |text: &str| BASE64_STANDARD.decode(text).map_err(|_| malformed("final"));
        let (signed, proof) = (message.rsplit_once(",p=")).ok_or_else(|| malformed("final"))?;
        let mut attributes = signed.split(',');
        let mut next = |prefix| attributes.next()?.strip_prefix(prefix);
        let (binding, nonce) = (next("c=").zip(next("r="))).ok_or_else(|| malformed("final"))?;
        if binding != self.binding || !self.nonces.iter().any(|known| known == nonce) {
            let why = "the client's final SCRAM message does not repeat its header and the nonce";
            return Err(AuthError::unauthenticated(why));
        }
        let transcript = format!("{},{signed}", self.transcript);
        let stored_key = decode(&verifier.stored_key)?;
        let signature = self.hash.sign(&stored_key, &transcript);
        let mut client_key = Zeroizing::new(decode(proof)?);
        for (byte, mask) in client_key.iter_mut().zip(signature.as_ref()) {
            *byte ^= mask;
        }
        if !bool::from(self.hash.digest(&client_key).as_ref().ct_eq(&stored_key)) {
            let why =
                "the API key is not valid: the SCRAM password is not the API key that has this id";
            return Err(AuthError::unauthenticated(why));
        }
        let server_key = decode(&verifier.server_key)?;
        let signature = self.hash.sign(&server_key, &transcript);
        Ok(format!("v={}", BASE64_STANDARD.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The example of RFC 7677.
    const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
    const RANDOM: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                         p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn challenge(first: &str, secret: &str, random: &str) -> (String, Challenge, Verifiers) {
        let salt = BASE64_STANDARD.decode(SALT).unwrap();
        let opening = Opening::parse(first).unwrap();
        let (message, challenge) = opening.challenge(Hash::Sha256, &salt, random);
        (message, challenge, Verifiers::new(secret, &salt))
    }

    #[test]
    fn the_exchange_is_that_of_the_standard() {
        let (message, challenge, verifiers) = challenge(FIRST, "pencil", RANDOM);
        assert_eq!(
            message,
            format!("r=rOprNGfwEbeRWgbNEkqO{RANDOM},s={SALT},i=4096")
        );
        assert_eq!(
            challenge.verify(&verifiers, FINAL).unwrap(),
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
        );
        for end in 0..FINAL.len() {
            assert!(
                challenge.verify(&verifiers, &FINAL[..end]).is_err(),
                "{end}"
            );
        }
    }

    #[test]
    fn a_proof_holds_only_for_its_secret_its_nonce_and_its_header() {
        let other_header = FIRST.replacen('n', "y", 1);
        for (first, secret, random, why) in [
            (FIRST, "pen", RANDOM, "is not the API key"),
            (FIRST, "pencil", "other", "does not repeat"),
            (other_header.as_str(), "pencil", RANDOM, "does not repeat"),
        ] {
            let (_, challenge, verifiers) = challenge(first, secret, random);
            let error = challenge.verify(&verifiers, FINAL).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn a_first_message_may_have_extensions_but_no_channel_binding_or_other_identity() {
        for message in [
            "y,,n=id,r=a",
            "n,a=id,n=id,r=a",
            "n,,n=id,r=a,tokenauth=false",
        ] {
            assert_eq!(Opening::parse(message).unwrap().name, "id");
        }
        for message in [
            "",
            "n,,n=id",
            "n,,n=id,r=",
            "n,,m=required,n=id,r=a",
            "n,a=admin,n=id,r=a",
            "p=tls-unique,,n=id,r=a",
        ] {
            assert!(Opening::parse(message).is_err(), "{message}");
        }
    }
}
