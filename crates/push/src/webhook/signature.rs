//! Signatures as Standard Webhooks defines them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use pilgrimage_core::types::Secret;

const PREFIX: &str = "whsec_";

/// The secret that receivers get for this key.
pub(crate) fn secret(key: [u8; 32]) -> Secret {
    format!("{PREFIX}{}", STANDARD.encode(key)).into()
}

pub(crate) struct SigningKey(hmac::Key);

impl SigningKey {
    /// None unless [`secret`] made the secret.
    pub(crate) fn new(secret: &Secret) -> Option<Self> {
        let key = STANDARD.decode(secret.expose().strip_prefix(PREFIX)?);
        Some(Self(hmac::Key::new(hmac::HMAC_SHA256, &key.ok()?)))
    }

    /// One entry of `webhook-signature`.
    pub(crate) fn sign(&self, id: &str, seconds: i64, body: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(format!("{id}.{seconds}.").as_bytes());
        context.update(body);
        format!("v1,{}", STANDARD.encode(context.sign()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_is_that_of_the_standardwebhooks_packages() {
        let key = SigningKey::new(&secret(*b"0123456789abcdef0123456789abcdef")).unwrap();
        assert_eq!(
            key.sign("msg_1", 1_700_000_000, br#"{"a":1}"#),
            "v1,rkwp5YuvdrMkcu0ZhuMsXoTg44mHAr1Q0+FFgFpXsjY="
        );
    }
}
