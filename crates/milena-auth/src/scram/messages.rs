//! Parses SCRAM client messages. Kafka clients use neither channel binding nor mandatory extensions.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD};

use crate::Denied;

/// The `client-first-message`, which identifies the user.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientFirst<'a> {
    /// The GS2 header, which the final message repeats.
    pub gs2_header: &'a str,
    /// The message without the GS2 header.
    pub bare: &'a str,
    /// The user that the client wants to act as, if specified.
    pub authorization_id: Option<Cow<'a, str>>,
    /// The user name.
    pub user: Cow<'a, str>,
    /// The client nonce.
    pub nonce: &'a str,
    /// Whether the client authenticates with a delegation token.
    pub by_token: bool,
}

/// The `client-final-message`, which carries the proof.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientFinal<'a> {
    /// The text of the message before the proof attribute (`,p=`).
    pub without_proof: &'a str,
    /// The GS2 header of the first message.
    pub channel_binding: Vec<u8>,
    /// The client nonce followed by the server nonce.
    pub nonce: &'a str,
    /// The proof that the client knows the password.
    pub proof: Vec<u8>,
}

impl<'a> ClientFirst<'a> {
    /// Parses `n,[a=…],n=alice,r=…`.
    pub(crate) fn parse(message: &'a [u8]) -> Result<ClientFirst<'a>, Denied> {
        Self::read(message).ok_or_else(|| Denied::silently("malformed SCRAM client-first message"))
    }

    fn read(message: &'a [u8]) -> Option<ClientFirst<'a>> {
        let message = std::str::from_utf8(message).ok()?;
        let (authorization_id, bare) = message.strip_prefix("n,")?.split_once(',')?;
        let gs2_header = message.strip_suffix(bare)?;
        let authorization_id = match authorization_id {
            "" => None,
            named => Some(sasl_name(named.strip_prefix("a=")?)?),
        };
        let mut attributes = bare.split(',');
        let user = sasl_name(attributes.next()?.strip_prefix("n=")?)?;
        let nonce = attributes.next()?.strip_prefix("r=").filter(|nonce| is_printable(nonce))?;
        let by_token = attributes.any(|attribute| attribute.eq_ignore_ascii_case("tokenauth=true"));
        Some(ClientFirst { gs2_header, bare, authorization_id, user, nonce, by_token })
    }
}

impl<'a> ClientFinal<'a> {
    /// Parses `c=biws,r=…,p=…`.
    pub(crate) fn parse(message: &'a [u8]) -> Result<ClientFinal<'a>, Denied> {
        Self::read(message).ok_or_else(|| Denied::silently("malformed SCRAM client-final message"))
    }

    fn read(message: &'a [u8]) -> Option<ClientFinal<'a>> {
        let (without_proof, proof) = std::str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut attributes = without_proof.split(',');
        let channel_binding = STANDARD.decode(attributes.next()?.strip_prefix("c=")?).ok()?;
        let nonce = attributes.next()?.strip_prefix("r=").filter(|nonce| is_printable(nonce))?;
        Some(ClientFinal { without_proof, channel_binding, nonce, proof: STANDARD.decode(proof).ok()? })
    }
}

/// Unescapes a SASL name, in which `=2C` stands for a comma and `=3D` for an equals sign.
pub(crate) fn sasl_name(name: &str) -> Option<Cow<'_, str>> {
    if name.is_empty() || name.contains('\0') {
        return None;
    }
    if !name.contains('=') {
        return Some(Cow::Borrowed(name));
    }
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = part.split_at_checked(2)?;
        plain.push(match sign {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        plain.push_str(rest);
    }
    Some(Cow::Owned(plain))
}

fn is_printable(nonce: &str) -> bool {
    !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn first_messages_are_read() {
        let first = ClientFirst::parse(b"n,,n=a=2Cb=3Dc,r=xyz,tokenauth=false").unwrap();
        assert_eq!((first.gs2_header, first.bare), ("n,,", "n=a=2Cb=3Dc,r=xyz,tokenauth=false"));
        assert_eq!((&*first.user, first.nonce, first.by_token), ("a,b=c", "xyz", false));
        let first = ClientFirst::parse(b"n,a=bob,n=alice,r=xyz,tokenauth=true").unwrap();
        assert_eq!((first.authorization_id.as_deref(), first.by_token), (Some("bob"), true));
        for wrong in [
            "",
            "n",
            "n,,",
            "y,,n=alice,r=x",
            "p=tls-unique,,n=alice,r=x",
            "n,,m=ext,n=alice,r=x",
            "n,,n=,r=x",
            "n,,n=a=2,r=x",
            "n,,n=a=é,r=x",
            "n,,n=a=2D,r=x",
            "n,,n=alice,r=",
            "n,,n=alice,r=a b",
            "n,,r=x,n=alice",
            "n,b=bob,n=alice,r=x",
        ] {
            assert!(ClientFirst::parse(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn last_messages_are_read() {
        let last = ClientFinal::parse(b"c=biws,r=xyz,p=AAEC").unwrap();
        assert_eq!((last.without_proof, last.nonce), ("c=biws,r=xyz", "xyz"));
        assert_eq!((&*last.channel_binding, &*last.proof), (&b"n,,"[..], &[0, 1, 2][..]));
        for wrong in ["", "c=biws,r=x", "r=x,c=biws,p=AAEC", "c=b!,r=x,p=AAEC", "c=biws,r=x,p=A"] {
            assert!(ClientFinal::parse(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(message: Vec<u8>, text in "n,(a=.{0,3})?,n=.{0,6},r=.{0,6}") {
            let _ = (ClientFirst::parse(&message), ClientFinal::parse(&message));
            let _ = (ClientFirst::parse(text.as_bytes()), ClientFinal::parse(text.as_bytes()));
        }
    }
}
