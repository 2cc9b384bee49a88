//! Reads the fields of an X.509 certificate.
//!
//! Listeners use the subject as the principal, and a reload compares the names of the old and the new certificate.
//! No signature is verified here; that is the job of `net::tls`.

use std::ops::RangeInclusive;

use chrono::NaiveDate;

use super::der::{Der, Element, InvalidDer, tag};
use super::distinguished_name;

const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
const SUBJECT_ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
/// The `keyCertSign` bit in the first byte of a key usage.
const KEY_CERT_SIGN: u8 = 0x04;

/// A parsed certificate that borrows from its DER encoding.
#[derive(Debug, Clone, Copy)]
pub struct Certificate<'a> {
    whole: Element<'a>,
    /// The `TBSCertificate`.
    signed: Element<'a>,
    has_version: bool,
    serial_number: &'a [u8],
    signature_algorithm: Element<'a>,
    issuer: &'a [u8],
    subject: Element<'a>,
    public_key: &'a [u8],
    validity: Element<'a>,
    extensions: Option<Element<'a>>,
    /// The sequence of subject alternative names.
    names: Option<Element<'a>>,
}

/// The tags of the subject alternative names that identify hosts.
const DNS_NAME: u8 = tag::implicit(2);
const IP_ADDRESS: u8 = tag::implicit(7);

impl<'a> Certificate<'a> {
    /// Parses a DER-encoded certificate.
    ///
    /// # Errors
    /// If the bytes are not a certificate.
    pub fn read(bytes: &'a [u8]) -> Result<Certificate<'a>, InvalidDer> {
        let whole = Der::new(bytes).expect(tag::SEQUENCE)?;
        let signed = whole.elements().expect(tag::SEQUENCE)?;
        let mut fields = signed.elements();
        let has_version = fields.optional(tag::context(0))?.is_some();
        let serial_number = fields.expect(tag::INTEGER)?.content;
        let signature_algorithm = fields.expect(tag::SEQUENCE)?;
        let issuer = fields.expect(tag::SEQUENCE)?.whole;
        let validity = fields.expect(tag::SEQUENCE)?;
        let subject = fields.expect(tag::SEQUENCE)?;
        let public_key = fields.expect(tag::SEQUENCE)?.whole;
        let mut extensions = None;
        let mut names = None;
        while !fields.is_empty() {
            let field = fields.read()?;
            if field.tag == tag::context(3) {
                let list = field.elements().expect(tag::SEQUENCE)?;
                extensions = Some(list);
                names = find_extension(list, SUBJECT_ALTERNATIVE_NAMES)?
                    .map(|mut value| value.expect(tag::SEQUENCE))
                    .transpose()?;
            }
        }
        Ok(Certificate {
            whole,
            signed,
            has_version,
            serial_number,
            signature_algorithm,
            issuer,
            subject,
            public_key,
            validity,
            extensions,
            names,
        })
    }

    /// The encoding, without any bytes that followed it in the input.
    #[doc(hidden)]
    pub fn der(&self) -> &'a [u8] {
        self.whole.whole
    }

    /// The signed part, and the encoded algorithm and signature that follow it.
    #[doc(hidden)]
    pub fn signed_part(&self) -> (Element<'a>, &'a [u8]) {
        (self.signed, &self.whole.content[self.signed.whole.len()..])
    }

    pub(crate) fn serial_number(&self) -> &'a [u8] {
        self.serial_number
    }

    pub(crate) fn issuer_der(&self) -> &'a [u8] {
        self.issuer
    }

    #[doc(hidden)]
    pub fn subject_der(&self) -> &'a [u8] {
        self.subject.whole
    }

    #[doc(hidden)]
    pub fn is_version_1(&self) -> bool {
        !self.has_version && self.extensions.is_none()
    }

    /// Whether it may issue certificates.
    ///
    /// Version 1 has no extension to state that, so only a root counts: a certificate that a CA issued is a leaf.
    #[doc(hidden)]
    pub fn is_ca(&self) -> bool {
        if self.is_version_1() {
            return self.is_root();
        }
        self.has_ca_extensions().unwrap_or(false)
    }

    fn has_ca_extensions(&self) -> Result<bool, InvalidDer> {
        let extensions = self.extensions.ok_or(InvalidDer)?;
        let mut constraints = find_extension(extensions, BASIC_CONSTRAINTS)?.ok_or(InvalidDer)?;
        let constraints = constraints.expect(tag::SEQUENCE)?;
        let is_ca = matches!(
            constraints.elements().expect(tag::BOOLEAN)?.content,
            [1..=u8::MAX]
        );
        let Some(mut usage) = find_extension(extensions, KEY_USAGE)? else {
            return Ok(is_ca);
        };
        let usage = usage.expect(tag::BIT_STRING)?.content;
        Ok(is_ca && usage.get(1).is_some_and(|bits| bits & KEY_CERT_SIGN != 0))
    }

    /// The name of the digest in its signature, if that is SHA-1 or MD5.
    #[doc(hidden)]
    pub fn weak_signature_digest(&self) -> Option<&'static str> {
        match self.signature_algorithm.elements().read().ok()?.content {
            [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 4] => Some("MD5"),
            // With RSA, ECDSA and DSA.
            [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5]
            | [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1]
            | [0x2a, 0x86, 0x48, 0xce, 0x38, 4, 3] => Some("SHA-1"),
            _ => None,
        }
    }

    /// Returns the subject's distinguished name in Java's format: `CN=alice,OU=x,O=y`.
    ///
    /// # Errors
    /// If the subject is malformed.
    pub fn subject(&self) -> Result<String, InvalidDer> {
        distinguished_name::write(self.subject)
    }

    /// Whether the certificate's issuer name equals the subject of `issuer`. The signature is not
    /// checked.
    pub fn is_issued_by(&self, issuer: &Certificate<'_>) -> bool {
        self.issuer == issuer.subject.whole
    }

    /// Whether it is its own issuer.
    pub fn is_root(&self) -> bool {
        self.is_issued_by(self)
    }

    /// Returns the DER-encoded `SubjectPublicKeyInfo`.
    pub fn public_key(&self) -> &'a [u8] {
        self.public_key
    }

    /// Returns the subject's common name as a host name, unless the certificate has a DNS or IP
    /// alternative name.
    pub fn common_name_of_host(&self) -> Option<String> {
        let is_named = self.alternative_names().any(|name| {
            let tag = name.first().copied();
            tag == Some(DNS_NAME) || tag == Some(IP_ADDRESS)
        });
        if is_named {
            None
        } else {
            distinguished_name::common_name(self.subject)
        }
    }

    /// Returns the DER-encoded subject alternative names.
    pub fn alternative_names(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut names = self.names.map(|names| names.elements());
        std::iter::from_fn(move || Some(names.as_mut()?.read().ok()?.whole))
    }

    /// Whether the certificate is valid at this time, in seconds since the Unix epoch.
    pub fn is_valid_at(&self, seconds: i64) -> bool {
        self.validity()
            .is_some_and(|validity| validity.contains(&seconds))
    }

    /// The validity period in seconds since 1970, or `None` if it is malformed.
    #[doc(hidden)]
    pub fn validity(&self) -> Option<RangeInclusive<i64>> {
        let mut times = self.validity.elements();
        let mut time = || times.read().ok().and_then(seconds_of);
        Some(time()?..=time()?)
    }
}

/// Returns the value of the extension `wanted` in a sequence of extensions.
pub(super) fn find_extension<'a>(
    extensions: Element<'a>,
    wanted: &[u8],
) -> Result<Option<Der<'a>>, InvalidDer> {
    let mut extensions = extensions.elements();
    while !extensions.is_empty() {
        let mut extension = extensions.expect(tag::SEQUENCE)?.elements();
        let id = extension.expect(tag::OBJECT_IDENTIFIER)?;
        let mut value = extension.read()?;
        if value.tag != tag::OCTET_STRING {
            // The previous element was the optional `critical` flag.
            value = extension.expect(tag::OCTET_STRING)?;
        }
        if id.content == wanted {
            return Ok(Some(value.elements()));
        }
    }
    Ok(None)
}

/// Converts a certificate's UTC time to seconds since the Unix epoch.
fn seconds_of(time: Element<'_>) -> Option<i64> {
    let text = std::str::from_utf8(time.content).ok()?.strip_suffix('Z')?;
    let (year, rest) = match time.tag {
        tag::UTC_TIME => {
            let year: i32 = text.get(..2)?.parse().ok()?;
            // RFC 5280, 4.1.2.5.1.
            (if year < 50 { 2000 } else { 1900 } + year, text.get(2..)?)
        }
        tag::GENERALIZED_TIME => (text.get(..4)?.parse().ok()?, text.get(4..)?),
        _ => return None,
    };
    let part = |at: usize| rest.get(at..at + 2)?.parse::<u32>().ok();
    let date = NaiveDate::from_ymd_opt(year, part(0)?, part(2)?)?;
    let time = date.and_hms_opt(part(4)?, part(6)?, part(8)?)?;
    Some(time.and_utc().timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keystore::{Keystore, Passwords};

    #[test]
    fn subject_names_and_validity_are_parsed() {
        let file = include_bytes!("../../tests/fixtures/keystores/certificate.pem");
        let bytes = Keystore::open(file, Passwords::default())
            .expect("PEM")
            .trusted
            .remove(0);
        let certificate = Certificate::read(&bytes).expect("a certificate");
        assert_eq!(certificate.subject().as_deref(), Ok("CN=alice,OU=x,O=y"));
        assert!(certificate.is_root());
        // It has alternative names, so the common name is not used as a host name.
        assert_eq!(certificate.common_name_of_host(), None);
        assert_eq!(certificate.alternative_names().count(), 2);
        let year = 365 * 24 * 60 * 60;
        let valid = [2030, 2100, 2200].map(|at| certificate.is_valid_at((at - 1970) * year + year));
        assert_eq!(valid, [true, true, false]);
        let cut = (0..bytes.len()).all(|end| Certificate::read(&bytes[..end]).is_err());
        assert!(cut, "a truncated certificate must be rejected");
    }
}
