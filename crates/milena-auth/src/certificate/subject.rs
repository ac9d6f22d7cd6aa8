//! Formats a certificate subject exactly like Java's `X500Principal.getName()` (RFC 2253), because ACLs
//! identify users by that string.

use std::fmt::Write as _;

/// Attribute types that have a keyword. All others are written as OIDs.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// DER string tags: UTF8String, PrintableString, TeletexString, IA5String, GeneralString and BMPString. Java
/// decodes BMPString as if it were UTF-8.
const STRING_TAGS: &[u8] = &[0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1e];

const INTEGER: u8 = 0x02;
const OBJECT_IDENTIFIER: u8 = 0x06;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// Tag of a certificate's optional version field.
const VERSION: u8 = 0xa0;

/// A DER element.
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
    /// The full encoding, including tag and length.
    whole: &'a [u8],
}

/// An iterator over consecutive DER elements.
struct Elements<'a>(&'a [u8]);

/// Returns the subject of a DER certificate, or `None` if the certificate is malformed.
#[must_use]
pub fn subject_of(certificate: &[u8]) -> Option<String> {
    let certificate = Elements(certificate).next_of(SEQUENCE)?;
    let mut fields = Elements(Elements(certificate.content).next_of(SEQUENCE)?.content);
    // Skip the optional version, serial number, algorithm, issuer and validity, which precede the subject.
    if fields.next().filter(|field| field.tag == VERSION).is_some() {
        fields.next_of(INTEGER)?;
    }
    let subject = fields.nth(3).filter(|subject| subject.tag == SEQUENCE)?;
    name(subject.content)
}

/// Formats a sequence of relative distinguished names in reverse order.
fn name(relative_names: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    let mut rest = Elements(relative_names);
    while !rest.0.is_empty() {
        let mut attributes = Elements(rest.next_of(SET)?.content);
        let mut texts = Vec::new();
        while !attributes.0.is_empty() {
            texts.push(attribute(attributes.next_of(SEQUENCE)?.content)?);
        }
        names.push(texts.join("+"));
    }
    names.reverse();
    Some(names.join(","))
}

/// Formats one attribute, such as `CN=alice`.
fn attribute(content: &[u8]) -> Option<String> {
    let mut parts = Elements(content);
    let kind = identifier(parts.next_of(OBJECT_IDENTIFIER)?.content)?;
    let value = parts.next()?;
    let keyword = KEYWORDS.iter().find(|(identifier, _)| *identifier == kind);
    let Some((_, keyword)) = keyword else { return Some(format!("{kind}=#{}", hex(value.whole))) };
    if !STRING_TAGS.contains(&value.tag) {
        return Some(format!("{keyword}=#{}", hex(value.whole)));
    }
    Some(format!("{keyword}={}", escaped(&String::from_utf8_lossy(value.content))))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn escaped(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for character in value.chars() {
        match character {
            '\0' => text.push_str("\\00"),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => text.extend(['\\', character]),
            character => text.push(character),
        }
    }
    let is_blank = |character: char| matches!(character, ' ' | '\r');
    let lead = text.chars().take_while(|character| is_blank(*character)).count();
    let length = text.chars().count();
    let audit_log = length - text.chars().rev().take_while(|character| is_blank(*character)).count();
    let outside = |index: usize| index < lead || index >= audit_log;
    let pieces = text.chars().enumerate();
    pieces
        .flat_map(|(index, character)| outside(index).then_some('\\').into_iter().chain([character]))
        .collect()
}

/// Formats an OID, such as `2.5.4.3`.
fn identifier(content: &[u8]) -> Option<String> {
    let mut numbers = Vec::new();
    let mut number: u64 = 0;
    for byte in content {
        number = number.checked_mul(128)? + u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            numbers.push(number);
            number = 0;
        }
    }
    let (first, rest) = numbers.split_first()?;
    let head = (first / 40).min(2);
    let mut text = format!("{head}.{}", first - head * 40);
    rest.iter().for_each(|number| text.push_str(&format!(".{number}")));
    Some(text)
}

impl<'a> Elements<'a> {
    /// Returns the next element if it has this tag.
    fn next_of(&mut self, tag: u8) -> Option<Element<'a>> {
        self.next().filter(|element| element.tag == tag)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    fn next(&mut self) -> Option<Element<'a>> {
        let (tag, rest) = self.0.split_first()?;
        let (first, rest) = rest.split_first()?;
        let (length, rest) = match usize::from(*first) {
            length @ 0..=0x7f => (length, rest),
            // Four length bytes are enough for any certificate.
            count @ 0x81..=0x84 => {
                let (length, rest) = rest.split_at_checked(count - 0x80)?;
                (length.iter().fold(0, |length, byte| length * 256 + usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, behind) = rest.split_at_checked(length)?;
        let whole = self.0.get(..self.0.len() - behind.len())?;
        self.0 = behind;
        Some(Element { tag: *tag, content, whole })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name_of(der: &str) -> Option<String> {
        let digits: Vec<u8> =
            der.chars().map(|digit| digit.to_digit(16).unwrap().try_into().unwrap()).collect();
        let bytes: Vec<u8> = digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]).collect();
        name(Elements(&bytes).next_of(SEQUENCE)?.content)
    }

    /// The expected values come from `new X500Principal(der).getName()` in JDK 17.
    #[test]
    fn names_are_as_java_writes_them() {
        let java = [
            (
                "3041310b3009060355040613025553310c300a060355040a0c034f726731153013060355040b0c0c536572766963655573657273310d300b06035504030c0444756b65",
                "CN=Duke,OU=ServiceUsers,O=Org,C=US",
            ),
            (
                "308199310a300806035504070c016c310b300906035504080c027374310f300d06035504090c0673747265657431123010060a0992268993f22c6401191602646331133011060a0992268993f22c6401010c03756964310e300c060355040c0c057469746c653110300e06035504040c077375726e616d65310c300a060355040513033132333114301206092a864886f70d01090116056140622e63",
                "1.2.840.113549.1.9.1=#16056140622e63,2.5.4.5=#1303313233,2.5.4.4=#0c077375726e616d65,2.5.4.12=#0c057469746c65,UID=uid,DC=dc,STREET=street,ST=st,L=l",
            ),
            (
                "30223120301e06035504030c172023612c622b6322645c653c663e673b683d69236a2020",
                r#"CN=\ \#a\,b\+c\"d\\e\<f\>g\;h\=i\#j\ \ "#,
            ),
            (
                "30263124302206035504030c1b5a6fc3ab20e282ac20f09f98802061006207632a6440655f667c67",
                "CN=Zoë € 😀 a\\00b\u{7}c*d@e_f|g",
            ),
            ("300f310d300b06035504030c040d610a0d", "CN=\\\ra\n\\\r"),
            ("300e310c300a06035504030c03202020", r"CN=\ \ \ "),
            ("300b3109300706035504030c00", "CN="),
            ("3011310f300d06035504031e06005a006f00eb", "CN=\\00Z\\00o\\00\u{fffd}"),
            ("300e310c300a060355040314035a6feb", "CN=Zo\u{fffd}"),
            ("30133111300f06035504031c080000006100000062", "CN=#1c080000006100000062"),
            ("300d310b300906035504031b026162", "CN=ab"),
            ("300d310b300906035504031a026162", "CN=#1a026162"),
            ("300e310c300a06035504030c0361ff62", "CN=a\u{fffd}b"),
            ("30223114300806035504030c01613008060355040b0c0162310a3008060355040a0c0163", "O=c,CN=a+OU=b"),
            ("300c310a30080603550403020105", "CN=#020105"),
            ("3000", ""),
        ];
        for (der, name) in java {
            assert_eq!(name_of(der).as_deref(), Some(name), "{der}");
        }
    }

    #[test]
    fn the_subject_of_a_certificate_is_found() {
        let mut parameters = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(rcgen::DnType::OrganizationName, "Shop");
        parameters.distinguished_name.push(rcgen::DnType::CommonName, "orders, main");
        let certificate = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        assert_eq!(subject_of(certificate.der()).as_deref(), Some(r"CN=orders\, main,O=Shop"));
        for cut in 0..certificate.der().len() {
            assert_eq!(subject_of(&certificate.der()[..cut]), None, "{cut}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(der: Vec<u8>) {
            let _ = (subject_of(&der), name(&der));
        }
    }
}
