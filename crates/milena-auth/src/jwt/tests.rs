use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use proptest::prelude::*;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _},
};
use serde_json::{Value, json};

use super::*;

const NOW: u64 = 1_800_000_000;

/// A test issuer with an ECDSA key and an Ed25519 key.
struct Issuer {
    ec: EcdsaKeyPair,
    ed: Ed25519KeyPair,
}

impl Issuer {
    fn new() -> Issuer {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let ec = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let ed = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
        Issuer {
            ec: EcdsaKeyPair::from_pkcs8(algorithm, ec.as_ref(), &random).unwrap(),
            ed: Ed25519KeyPair::from_pkcs8(ed.as_ref()).unwrap(),
        }
    }

    fn keys(&self) -> Jwks {
        let (x, y) = self.ec.public_key().as_ref()[1..].split_at(32);
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let document = json!({"keys": [
            {"kty": "oct", "kid": "shared", "k": encode(b"secret")},
            {"kty": "EC", "crv": "P-256", "kid": "ec", "x": encode(x), "y": encode(y), "use": "sig"},
            {"kty": "OKP", "crv": "Ed25519", "kid": "ed", "x": encode(self.ed.public_key().as_ref())},
        ]});
        Jwks::parse(document.to_string().as_bytes()).unwrap()
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let encode = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", encode(header), encode(claims));
        let signature = match header["kid"].as_str() {
            Some("ed") => self.ed.sign(signed.as_bytes()).as_ref().to_vec(),
            _ => self.ec.sign(&SystemRandom::new(), signed.as_bytes()).unwrap().as_ref().to_vec(),
        };
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn claims() -> Value {
    json!({"iss": "https://issuer", "sub": "alice", "aud": ["kafka", "other"], "exp": NOW + 60, "iat": NOW})
}

fn verified(issuer: &Issuer, token: &str) -> Result<(), TokenError> {
    issuer.keys().verify(&Jwt::parse(token)?)
}

#[test]
fn only_issuer_signatures_are_accepted() {
    let issuer = Issuer::new();
    for header in [
        json!({"alg": "ES256", "kid": "ec"}),
        json!({"alg": "ES256"}),
        json!({"alg": "EdDSA", "kid": "ed", "typ": "JWT"}),
    ] {
        let token = issuer.sign(&header, &claims());
        assert_eq!(verified(&issuer, &token), Ok(()), "{header}");
        assert_eq!(verified(&Issuer::new(), &token), Err(TokenError::Signature), "{header}");
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let other = claims().to_string().replace("alice", "admin");
        let forged = format!("{}.{}", signed.split_once('.').unwrap().0, URL_SAFE_NO_PAD.encode(other));
        assert_eq!(verified(&issuer, &format!("{forged}.{signature}")), Err(TokenError::Signature));
    }
}

#[test]
fn invalid_algorithms_keys_and_headers_are_rejected() {
    let issuer = Issuer::new();
    let error = |header: Value| verified(&issuer, &issuer.sign(&header, &claims())).unwrap_err();
    for algorithm in ["none", "HS256", "es256", ""] {
        assert_eq!(error(json!({"alg": algorithm})), TokenError::Algorithm(algorithm.to_owned()));
    }
    assert_eq!(error(json!({"alg": "ES256", "kid": "new"})), TokenError::UnknownKey("new".to_owned()));
    assert_eq!(error(json!({"alg": "RS256", "kid": "ec"})), TokenError::Signature);
    assert_eq!(error(json!({"alg": "ES256", "kid": "ec", "crit": ["b64"]})), TokenError::Malformed);
}

/// The tokens were signed with OpenSSL.
#[test]
fn rsa_signatures_are_verified() {
    let modulus = "uO5rRfKn3FpxVGpJ13woiZ2kcGJzmI2Js1iAOxsmgWmowI30d_ABPWx6S3tM3dZDuGUw7hCLCDLACDvuvOtvCnFnpCLbIDfpdMoufkgAJ2oo6qryh5Waf01BM-RJ2JruvMUAE17S1ShuBhrTpwPwmOEWxojBwyl96-M2fNhc4L__InE0MfMW_aeA-C-5OFHoiYZPJRlpLd2WaLEI0a5XUa1ugcg1Ocmiz2gzLryFBHNDyQ_4QddSuvQfvjYuLc4me8u4UxealY8z9cVZPClp1gHKzviwcoSRiQMtsvA6DkPH_cuFja4gm24YA547AeGCEQUD0Jeg_jO-7c2L_jjiTQ";
    let tokens = [
        "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLCJleHAiOjEzMDA4MTkzODB9.UtvXIOck9xw6_9vAfcmRDVR3tRxK_OC0GODgan8B8Vctijtp7mYvotWGjYVzp4XXAoI1xi1DW6PPlx1VaDxuhD_IfXt7jU6_Phgip1gnUyFOCWVW9MEeLFvn8cI9phx1RQ_RtAC0XuN2JtThK9NnuP0WxXQzLyI3iZE5bvlFujzSofKPdTzblRyt4_G1zEcul2BMDFmLIRIoiU5qN1MC3eSvApNL7lPO7nJ_oHfijNve8E6piWYzALT5mfcUP0o4kVFEy5BDDDQQXn9zZlJGm-2_zH-FTM9SyBqKNYvCDIweoT6VZ-xZJq-eZMBtVxuY87hkCi2UHCG983YngDDbPw",
        "eyJhbGciOiJQUzI1NiJ9.eyJpc3MiOiJqb2UiLCJleHAiOjEzMDA4MTkzODB9.KjNF4TXRFHEeljvLAXkWtUF4AcioXSfCgjlu3E4ZkSxLryr89RvPcOGKf9wuyvwBq69em2X802hFj9JrKQcBvh9C1UqE_pP133L_C2CfxDJon-zWfys5P9-feCyP1hgrVehhYT8WlLav_P5mNdh_jSCseyM-BUzI09Bsk7Df8GhkFu7BKFtWmNLxy8Lmjza2qu995AkO-9N_kaOPwCiPv9lyvmBtQDpNCWUn9BswkkfIBudUAKZMGcLSM2wd2ufzbqfbIzW-5Q0QqOk-KVuZLSGlapLCZXNj9TjMhOT8QElwMZFDdAVKhKNKPav8xGybdgvW3MB4iLbQUMXGxFop6g",
    ];
    // Some issuers add a leading zero byte because they encode the modulus as a signed integer.
    let with_zero = URL_SAFE_NO_PAD.encode([&[0], &*URL_SAFE_NO_PAD.decode(modulus).unwrap()].concat());
    for modulus in [modulus, &with_zero] {
        let keys = json!({"keys": [{"kty": "RSA", "e": "AQAB", "n": modulus}]});
        let keys = Jwks::parse(keys.to_string().as_bytes()).unwrap();
        for token in tokens {
            let token = Jwt::parse(token).unwrap();
            assert_eq!(keys.verify(&token), Ok(()));
            assert_eq!((token.issuer(), token.expires()), (Some("joe"), Some(1_300_819_380)));
        }
    }
}

fn for_others(named: &str) -> TokenError {
    TokenError::Audience { expected: "kafka".to_owned(), named: named.to_owned() }
}

#[test]
fn claims_are_validated() {
    let issuer = Issuer::new();
    let expected = Expected {
        issuer: Some("https://issuer"),
        audience: "kafka",
        takes_unaddressed: false,
        user_claim: "sub",
    };
    let judge = |change: Value, expected: Expected<'_>| {
        let mut claims = claims();
        for (key, value) in change.as_object().unwrap() {
            claims[key] = value.clone();
        }
        let token = issuer.sign(&json!({"alg": "ES256"}), &claims);
        Jwt::parse(&token).unwrap().identity(expected, NOW)
    };
    let alice = Identity { user: "alice".to_owned(), expires: NOW + 60 };
    assert_eq!(judge(json!({}), expected), Ok(alice.clone()));
    assert_eq!(judge(json!({"aud": "kafka", "nbf": NOW + 20}), expected), Ok(alice.clone()));
    assert_eq!(judge(json!({"exp": NOW - 20}), expected).unwrap().expires, NOW - 20, "within the clock skew");
    #[allow(clippy::cast_precision_loss)]
    let fraction = NOW as f64 + 60.5;
    assert_eq!(judge(json!({"exp": fraction}), expected), Ok(alice.clone()));
    let open = Expected { issuer: None, takes_unaddressed: true, user_claim: "email", ..expected };
    for audience in [json!(null), json!("kafka")] {
        assert_eq!(judge(json!({"email": " a@b ", "aud": audience}), open).unwrap().user, "a@b");
    }
    for audience in [json!("others"), json!([]), json!("")] {
        let refused = judge(json!({"email": "a@b", "aud": audience}), open).unwrap_err();
        assert_eq!(refused, for_others(&audience.to_string()));
    }

    let missing = |claim: &str| TokenError::Missing(claim.to_owned());
    assert!(for_others("none").to_string().contains("authentication.audience"));
    for (change, error) in [
        (json!({"exp": NOW - 30}), TokenError::Expired(30)),
        (json!({"exp": null}), missing("exp")),
        (json!({"exp": "1"}), missing("exp")),
        (json!({"exp": -1}), missing("exp")),
        (json!({"nbf": NOW + 31}), TokenError::NotYetValid(31)),
        (json!({"nbf": "0"}), missing("nbf")),
        (json!({"iss": "https://issuer/"}), TokenError::Issuer("https://issuer/".to_owned())),
        (json!({"iss": null}), TokenError::Issuer(String::new())),
        (json!({"aud": "kafkas"}), for_others("\"kafkas\"")),
        (json!({"aud": []}), for_others("[]")),
        (json!({"aud": null}), for_others("none")),
        (json!({"sub": ""}), missing("sub")),
        (json!({"sub": 5}), missing("sub")),
    ] {
        assert_eq!(judge(change.clone(), expected), Err(error), "{change}");
    }
}

proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(token: String, parts in "[-_A-Za-z0-9]{0,9}\\.[-_A-Za-z0-9]{0,9}\\.[-_A-Za-z0-9]{0,9}", document: Vec<u8>) {
        let _ = (Jwt::parse(&token).is_ok(), Jwt::parse(&parts).is_ok(), Jwks::parse(&document).is_ok());
    }
}
