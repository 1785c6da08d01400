//! Tokens whose `alg` is `Ed25519` (RFC 9864), which `jsonwebtoken` knows only as `EdDSA`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Validation, crypto};
use serde_json::Value;

pub(super) const NAME: &str = "Ed25519";

/// The header and the claims of such a token, with another `alg`. None for any other token.
pub(super) fn renamed(token: &str, algorithm: Algorithm) -> Option<String> {
    let (header, claims) = token.rsplit_once('.')?.0.split_once('.')?;
    let mut header: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()?;
    let name = header.get_mut("alg").filter(|it| **it == NAME)?;
    *name = format!("{algorithm:?}").into();
    let header = URL_SAFE_NO_PAD.encode(header.to_string());
    Some(format!("{header}.{claims}"))
}

/// The claims of a token that `key` has signed, under either name of the algorithm or with any other.
pub(super) fn decode(token: &str, key: &DecodingKey, validation: &Validation) -> Result<Value> {
    let (Some(copy), Some((message, signature))) =
        (renamed(token, Algorithm::HS256), token.rsplit_once('.'))
    else {
        return Ok(jsonwebtoken::decode(token, key, validation)?.claims);
    };
    if !validation.algorithms.contains(&Algorithm::EdDSA)
        || !crypto::verify(signature, message.as_bytes(), key, Algorithm::EdDSA)?
    {
        return Err(ErrorKind::InvalidSignature.into());
    }
    // The library checks a header and claims only together with a signature. So that no check is left out, it gets a
    // copy of the verified token. That copy never leaves this function, so its key need not be secret.
    let (secret, mut validation) = ([0; 32], validation.clone());
    validation.algorithms = vec![Algorithm::HS256];
    let signer = EncodingKey::from_secret(&secret)?;
    let signature = crypto::sign(copy.as_bytes(), &signer, Algorithm::HS256)?;
    let key = DecodingKey::from_secret(&secret)?;
    Ok(jsonwebtoken::decode(format!("{copy}.{signature}"), &key, &validation)?.claims)
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::auth::OidcOptions;
    use crate::auth::token::{KeySet, header};
    use crate::types::Timestamp;

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn with(mut object: Value, changes: &Value) -> Value {
        let all = object.as_object_mut().unwrap();
        all.extend(changes.as_object().unwrap().clone());
        all.retain(|_, it| !it.is_null());
        object
    }

    fn token(seed: u8, head: &Value, changes: &Value) -> String {
        let claims = json!({"iss": "https://id.example", "aud": "log", "sub": "ada", "exp": 9});
        let parts = [head.clone(), with(claims, changes)];
        let message = parts
            .map(|it| URL_SAFE_NO_PAD.encode(it.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(pair(seed).sign(message.as_bytes()));
        format!("{message}.{signature}")
    }

    fn verify(token: &str, key_changes: &Value) -> std::result::Result<(), String> {
        let x = URL_SAFE_NO_PAD.encode(pair(1).public_key());
        let key = with(json!({"kty": "OKP", "crv": "Ed25519", "x": x}), key_changes);
        let keys = KeySet::parse(&json!({"keys": [key]})).unwrap();
        let options = OidcOptions::new("https://id.example", "log");
        let verified = header(token).and_then(|it| keys.verify(&options, &it, token, Timestamp(0)));
        verified.map(drop).map_err(|it| it.to_string())
    }

    #[test]
    fn a_token_and_its_key_may_each_use_either_name() {
        for name in ["EdDSA", NAME] {
            let token = token(1, &json!({"alg": name}), &json!({}));
            for of_key in [json!("EdDSA"), json!(NAME), Value::Null] {
                assert_eq!(verify(&token, &json!({"alg": of_key})), Ok(()));
            }
            for key in [
                json!({"alg": "ES256"}),
                json!({"use": "enc"}),
                json!({"crv": "Ed448"}),
                json!({"kty": "RSA", "alg": NAME, "n": "AQAB", "e": "AQAB"}),
            ] {
                assert!(verify(&token, &key).is_err(), "{name} {key}");
            }
        }
    }

    #[test]
    fn an_invalid_token_gets_the_same_refusal_under_both_names() {
        for (seed, head, claims) in [
            (2, json!({}), json!({})),
            (1, json!({"kid": "other"}), json!({})),
            (1, json!({"crit": ["x"], "x": 1}), json!({})),
            (1, json!({"b64": false}), json!({})),
            (1, json!({}), json!({"aud": "other"})),
            (1, json!({}), json!({"aud": null})),
            (1, json!({}), json!({"exp": null})),
            (1, json!({}), json!({"iss": "https://other.example"})),
            (1, json!({}), json!({"nbf": 61})),
        ] {
            let [old, new] = ["EdDSA", NAME].map(|name| {
                let token = token(seed, &with(json!({"alg": name}), &head), &claims);
                verify(&token, &json!({})).unwrap_err()
            });
            assert_eq!(old, new, "{head} {claims}");
        }
    }

    #[test]
    fn the_signature_covers_the_name() {
        let [old, new] = ["EdDSA", NAME].map(|it| token(1, &json!({"alg": it}), &json!({})));
        for (one, other) in [(&old, &new), (&new, &old)] {
            let (message, signature) = (
                one.rsplit_once('.').unwrap().0,
                other.rsplit_once('.').unwrap().1,
            );
            assert!(verify(&format!("{message}.{signature}"), &json!({})).is_err());
        }
    }
}
