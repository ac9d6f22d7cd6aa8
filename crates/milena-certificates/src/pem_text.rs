//! PEM as people save and send it: in lines or in one, with other text around it. Why it cannot be read is said without a word of
//! it, for there may be a key.

use std::iter;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const CERTIFICATE: &str = "certificate";
const PRIVATE_KEY: &str = "private key";

/// Why a text of PEM cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotPem {
    /// It has no such section.
    #[error("there is no {0} in it: it has to be PEM, between lines of -----BEGIN and -----END")]
    Missing(&'static str),
    /// A section has no end, or something else in it.
    #[error("the {0} cannot be read: between -----BEGIN and -----END there has to be base64 alone")]
    Damaged(&'static str),
    /// A key that a password protects.
    #[error("the private key has a password: `openssl pkey -in FILE` takes it away")]
    Encrypted,
}

/// All certificates in a text.
///
/// # Errors
/// It has none, or one that cannot be read.
pub fn read_certificates(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, NotPem> {
    let all: Option<Vec<_>> = certificates(text).into_iter().collect();
    let all = all.ok_or(NotPem::Damaged(CERTIFICATE))?;
    if all.is_empty() { Err(NotPem::Missing(CERTIFICATE)) } else { Ok(all) }
}

/// The same, with nothing in the place of one that cannot be read.
pub(crate) fn certificates(text: &[u8]) -> Vec<Option<CertificateDer<'static>>> {
    let text = letters(text);
    let sections = sections(&text).filter(|(label, _)| matches!(*label, "CERTIFICATE" | "X509 CERTIFICATE"));
    sections.map(|(_, body)| body.and_then(bytes).map(Into::into)).collect()
}

/// The first private key in a text.
///
/// # Errors
/// It has none that can be read.
pub fn read_private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, NotPem> {
    let text = letters(text);
    let (label, body) = sections(&text)
        .find(|(label, _)| label.ends_with("PRIVATE KEY"))
        .ok_or(NotPem::Missing(PRIVATE_KEY))?;
    let body = body.ok_or(NotPem::Damaged(PRIVATE_KEY))?;
    // The older way to say so is a line before the key.
    if label.starts_with("ENCRYPTED") || body.contains("ENCRYPTED") {
        return Err(NotPem::Encrypted);
    }
    let der = bytes(body).ok_or(NotPem::Damaged(PRIVATE_KEY))?;
    match label {
        "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(der.into())),
        "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(der.into())),
        _ => Ok(PrivateKeyDer::Pkcs8(der.into())),
    }
}

/// PEM is ASCII. So what is left of UTF-16, as shells of Windows write it, is the same text.
fn letters(text: &[u8]) -> String {
    text.iter().filter(|byte| (1..128).contains(*byte)).copied().map(char::from).collect()
}

/// Each section's label, and what is in it; nothing where it has no end.
fn sections(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let mut rest = text;
    iter::from_fn(move || {
        let (_, begun) = rest.split_once("-----BEGIN ")?;
        let (label, behind) = begun.split_once("-----")?;
        let ended = behind.split_once(&format!("-----END {label}-----"));
        rest = ended.map_or(behind, |(_, rest)| rest);
        Some((label, ended.map(|(body, _)| body)))
    })
}

/// What base64 says, wherever its lines end. Where a shell or a file of JSON has passed it on, they may end in the letters `\n`.
fn bytes(body: &str) -> Option<Vec<u8>> {
    let body = body.replace("\\r", "").replace("\\n", "\n");
    let letters: String = body.split_ascii_whitespace().collect();
    BASE64_STANDARD.decode(letters).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Authority;

    #[test]
    fn pem_is_read_as_people_save_it_and_no_message_shows_it() {
        let authority = Authority::generate("demo", 1_798_000_000).unwrap();
        let (certificate, key) = (authority.certificates(), authority.key());
        let (expected, secret) =
            (read_certificates(certificate.as_bytes()).unwrap(), read_private_key(key.as_bytes()).unwrap());
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let saved: [fn(&str) -> String; 6] = [
            |text| text.replace('\n', "\r\n"),
            |text| text.replace('\n', " "),
            |text| text.replace('\n', "\\n"),
            |text| text.replace('\n', "\n    "),
            |text| format!("\u{feff}Bag Attributes: für\n{text}"),
            |text| text.trim_end().to_owned(),
        ];
        for (number, save) in saved.iter().enumerate() {
            let both = save(certificate) + &save(key);
            for bytes in [both.clone().into_bytes(), utf16(&both)] {
                assert_eq!(read_certificates(&bytes).as_ref(), Ok(&expected), "{number}");
                assert_eq!(read_private_key(&bytes).as_ref(), Ok(&secret), "{number}");
            }
        }
        assert_eq!(read_private_key(certificate.as_bytes()), Err(NotPem::Missing("private key")));
        assert_eq!(read_certificates(key.as_bytes()), Err(NotPem::Missing("certificate")));
        let protected = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
        assert_eq!(read_private_key(protected.as_bytes()), Err(NotPem::Encrypted));
        for damaged in [key.replace("-----END", "----END"), key.replace("\n-----END", "?\n-----END")] {
            let why = read_private_key(damaged.as_bytes()).unwrap_err();
            assert_eq!(why, NotPem::Damaged("private key"));
        }
    }

    proptest! {
        #[test]
        fn no_text_is_too_much(text: Vec<u8>, label in "[A-Z ]*") {
            let _ = read_certificates(&text);
            let begun = [b"-----BEGIN ", label.as_bytes(), b"PRIVATE KEY-----", &text].concat();
            prop_assert!(read_private_key(&begun).is_err());
        }
    }
}
