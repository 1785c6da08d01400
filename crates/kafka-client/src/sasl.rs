//! The kinds of login, and the client's messages of PLAIN and SCRAM (RFC 5802). Nothing here does I/O.

use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::{digest, hmac, pbkdf2};

use crate::oauth::Bearer;

pub(crate) const OAUTHBEARER: &str = "OAUTHBEARER";
/// Fewer would make the proof easy to crack, and more would let a server stall the client. Kafka allows up to 16,384.
const ITERATIONS: RangeInclusive<u32> = 4096..=100_000;

pub(crate) enum Login {
    Password(Password),
    Bearer(Bearer),
}

impl Login {
    /// The name of its SASL mechanism.
    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::Password(it) => it.mechanism.name(),
            Self::Bearer(_) => OAUTHBEARER,
        }
    }
}

/// The mechanisms that take a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    pub(crate) const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

/// Has no `Debug`, because of the password.
pub(crate) struct Password {
    pub(crate) mechanism: Mechanism,
    pub(crate) username: String,
    pub(crate) password: String,
    /// Whether the name and the password are those of a delegation token.
    pub(crate) is_token: bool,
}

/// The signature with which the server must prove that it knows the password.
pub(crate) struct Expected(hmac::Key, String);

impl Password {
    pub(crate) fn first_message(&self, nonce: &str) -> String {
        match self.mechanism {
            Mechanism::Plain => format!("\0{}\0{}", self.username, self.password),
            _ => format!("n,,{}", self.first_bare(nonce)),
        }
    }

    fn first_bare(&self, nonce: &str) -> String {
        let name = self.username.replace('=', "=3D").replace(',', "=2C");
        let extension = if self.is_token { ",tokenauth=true" } else { "" };
        format!("n={name},r={nonce}{extension}")
    }

    /// SCRAM's second message. Like Kafka, it does not normalise the password.
    pub(crate) fn final_message(
        &self,
        nonce: &str,
        challenge: &[u8],
    ) -> Result<(String, Expected), String> {
        let parse = || {
            let text = str::from_utf8(challenge).ok()?;
            let mut parts = text.split(',');
            let joined = parts.next()?.strip_prefix("r=")?;
            let salt = BASE64_STANDARD
                .decode(parts.next()?.strip_prefix("s=")?)
                .ok()?;
            let count: u32 = parts.next()?.strip_prefix("i=")?.parse().ok()?;
            joined
                .starts_with(nonce)
                .then_some((text, joined, salt, count))
        };
        let (challenge, joined, salt, count) = parse().ok_or("its SCRAM challenge is not valid")?;
        let (true, Ok(count)) = (ITERATIONS.contains(&count), count.try_into()) else {
            let (least, most) = ITERATIONS.into_inner();
            return Err(format!(
                "it requires {count} SCRAM iterations, but only {least} to {most} are allowed"
            ));
        };
        let (derivation, mac) = match self.mechanism {
            Mechanism::ScramSha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
            _ => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(
            derivation,
            count,
            &salt,
            self.password.as_bytes(),
            &mut salted,
        );
        let client_key = sign(&salted, "Client Key");
        let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());
        let unproven = format!("c=biws,r={joined}");
        let transcript = format!("{},{challenge},{unproven}", self.first_bare(nonce));
        let signature = sign(stored_key.as_ref(), &transcript);
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        let proof = BASE64_STANDARD.encode(Vec::from_iter(pairs.map(|(a, b)| a ^ b)));
        let server_key = hmac::Key::new(mac, sign(&salted, "Server Key").as_ref());
        Ok((
            format!("{unproven},p={proof}"),
            Expected(server_key, transcript),
        ))
    }
}

impl Expected {
    pub(crate) fn is_met_by(&self, message: &[u8]) -> bool {
        let first = message.split(|byte| *byte == b',').next();
        let signature = first.and_then(|it| BASE64_STANDARD.decode(it.strip_prefix(b"v=")?).ok());
        signature.is_some_and(|it| hmac::verify(&self.0, self.1.as_bytes(), &it).is_ok())
    }
}
