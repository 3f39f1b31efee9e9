//! Reads certificates: names, validity, and the subject in Java's form.
//!
//! Invariants:
//! * the subject has Java's RFC 2253 form, so that ACLs created with Apache ZooKeeper match.
//!
//! See also: whether a certificate is trusted (`trust_verifier`).

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName};
use rustls::server::ParsedCertificate;
use sha1::{Digest as _, Sha1};
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{
    AttributeTypeAndValue, CertificateRevocationList, FromDer, GeneralName, ParsedExtension, X509Certificate,
    X509Name,
};

use crate::authority::BACKDATING_MAX;
use crate::hex;

/// Attributes that RFC 2253 gives a keyword; others are written as numbers.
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
/// Characters that need a backslash.
const ESCAPED: &str = ",=+<>#;\"\\";

/// The name in certificates of guests, which may replicate an ensemble's data, but not act as members.
pub const GUEST: &str = "guest.quorate.invalid";

/// A certificate in DER form.
pub type Certificate = CertificateDer<'static>;

/// A certificate cannot be parsed.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
#[error("cannot parse the certificate")]
pub struct CertificateParseError;

/// A host that a certificate should name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    Name(String),
    Address(IpAddr),
}

impl Host {
    /// Returns the host in an address as it is configured.
    pub fn parse(text: &str) -> Host {
        text.parse().map_or_else(|_| Host::Name(text.to_owned()), Host::Address)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Host::Name(name) => f.write_str(name),
            Host::Address(address) => write!(f, "{address}"),
        }
    }
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateParseError> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(|_| CertificateParseError)
}

/// Returns the hexadecimal SHA-1 digest of a certificate, as `openssl x509 -fingerprint` prints it, but without colons.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    hex(&Sha1::digest(certificate))
}

/// Returns the subject: the most specific attribute first, commas without blanks.
pub fn subject(certificate: &CertificateDer<'_>) -> Result<String, CertificateParseError> {
    Ok(distinguished(parse(certificate)?.subject()))
}

/// Returns when a certificate expires, in seconds since 1970.
pub fn expires(certificate: &CertificateDer<'_>) -> Result<i64, CertificateParseError> {
    validity(certificate).map(|validity| *validity.end())
}

/// Returns the time in which a certificate is valid, in seconds since 1970.
pub fn validity(certificate: &CertificateDer<'_>) -> Result<RangeInclusive<i64>, CertificateParseError> {
    let parsed = parse(certificate)?;
    let validity = parsed.validity();
    Ok(validity.not_before.timestamp()..=validity.not_after.timestamp())
}

/// Returns whether `new` is a later certificate than `old`, for the same subject and from the same authority. A later one
/// is neither issued earlier nor ends earlier, since an issuer may shorten the lifetime.
pub fn is_renewal_of(new: &CertificateDer<'_>, old: &CertificateDer<'_>) -> bool {
    let (Ok(new), Ok(old)) = (parse(new), parse(old)) else { return false };
    let identity = |it: &X509Certificate<'_>| {
        let key_id = it.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(_) => Some(extension.value.to_vec()),
            _ => None,
        });
        (it.subject().as_raw().to_vec(), it.issuer().as_raw().to_vec(), key_id)
    };
    let [(new_start, new_end), (old_start, old_end)] =
        [&new, &old].map(|it| (it.validity().not_before.timestamp(), it.validity().not_after.timestamp()));

    // Dates have whole seconds, and releases backdate by different times. `issue_key_store` puts the nanoseconds into the
    // serial number; a random one is no time.
    let issue_time = |it: &X509Certificate<'_>| {
        let nanos = i64::try_from(&it.serial).ok()?;
        let backdating = (nanos / 1_000_000_000).abs_diff(it.validity().not_before.timestamp());
        (backdating <= 2 * BACKDATING_MAX.as_secs()).then_some(nanos)
    };
    let is_later = match issue_time(&new).zip(issue_time(&old)) {
        Some((new_time, old_time)) => new_time > old_time,
        None => new_start >= old_start && (new_start, new_end) != (old_start, old_end),
    };
    is_later && new_end >= old_end && identity(&new) == identity(&old)
}

/// Returns the time in which a revocation list is valid, in seconds since 1970, or `None` if it cannot be parsed or has
/// no end.
pub(crate) fn list_validity(list: &CertificateRevocationListDer<'_>) -> Option<RangeInclusive<i64>> {
    let (_, list) = CertificateRevocationList::from_der(list).ok()?;
    Some(list.last_update().timestamp()..=list.next_update()?.timestamp())
}

/// Returns whether a certificate may issue others. Old root certificates lack the extension that says so. They are
/// recognized by being their own issuers.
pub(crate) fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    let Ok(parsed) = parse(certificate) else { return false };
    match parsed.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) => parsed.subject().as_raw() == parsed.issuer().as_raw(),
        Err(_) => false,
    }
}

/// Decodes a PEM file. The lines between its sections are comments.
pub fn decode_pem(bytes: impl AsRef<[u8]>) -> std::io::Result<String> {
    let mut is_in_section = false;
    quorate_base::text::decode_commented(bytes, |line| {
        is_in_section = line.starts_with("-----BEGIN ") || is_in_section && !line.starts_with("-----END ");
        !is_in_section
    })
}

pub fn parse_pem(text: &str) -> Result<Vec<Certificate>, String> {
    let certificates = Certificate::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    certificates.map_err(|error| error.to_string())
}

/// Returns whether a certificate names one of these hosts. The common name is used only if there is no alternative name
/// of a host.
pub fn matches_any_host(certificate: &CertificateDer<'_>, hosts: &[Host]) -> bool {
    let is_named = |host: &Host| {
        let name = match host {
            Host::Address(address) => Some(ServerName::from(*address)),
            Host::Name(name) => ServerName::try_from(name.trim_end_matches('.').to_owned()).ok(),
        };
        let parsed = ParsedCertificate::try_from(certificate).ok();
        parsed.zip(name).is_some_and(|(parsed, name)| verify_server_name(&parsed, &name).is_ok())
    };
    hosts.iter().any(is_named) || common_name(certificate).is_some_and(|name| is_common(&name, hosts))
}

/// Returns whether a certificate belongs to a guest.
pub fn is_guest(certificate: &CertificateDer<'_>) -> bool {
    matches_any_host(certificate, &[Host::Name(GUEST.to_owned())])
}

/// Returns the common name of a certificate, or `None` if it has alternative names of hosts.
fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = parse(certificate).ok()?;
    let alternative = parsed.subject_alternative_name().ok()?;
    let mut names = alternative.iter().flat_map(|alternative| &alternative.value.general_names);
    if names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_))) {
        return None;
    }
    let name = parsed.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
    Some(name)
}

/// Returns whether a common name, which may begin with `*.`, matches one of these hosts.
fn is_common(name: &str, hosts: &[Host]) -> bool {
    let is_equal = |host: &Host| match host {
        Host::Address(address) => name == address.to_string(),
        Host::Name(host) => {
            let below = name.strip_prefix("*.").zip(host.split_once('.'));
            below.map_or(name.eq_ignore_ascii_case(host), |(domain, (_, rest))| {
                domain.eq_ignore_ascii_case(rest)
            })
        }
    };
    hosts.iter().any(is_equal)
}

/// Returns the alternative names of a kind, numbered as in RFC 5280: 1 mail, 2 DNS, 4 directory, 6 URI, 7 IP address.
pub fn alternative_names(
    certificate: &CertificateDer<'_>,
    kind: u8,
) -> Result<Vec<String>, CertificateParseError> {
    let parsed = parse(certificate)?;
    let mut names = Vec::new();

    for extension in parsed.extensions() {
        let ParsedExtension::SubjectAlternativeName(alternative) = extension.parsed_extension() else {
            continue;
        };
        names.extend(alternative.general_names.iter().filter_map(|name| match (name, kind) {
            (GeneralName::RFC822Name(name), 1)
            | (GeneralName::DNSName(name), 2)
            | (GeneralName::URI(name), 6) => Some((*name).to_owned()),
            (GeneralName::DirectoryName(directory), 4) => Some(distinguished(directory)),
            (GeneralName::IPAddress(bytes), 7) => address(bytes).map(|address| address.to_string()),
            _ => None,
        }));
    }

    Ok(names)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from);
    v4.or_else(|| <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from))
}

/// Returns a name as Java's `X500Principal` writes it.
fn distinguished(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> =
        name.iter_rdn().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();

    // A certificate has the most general attribute first, and RFC 2253 the most specific.
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let number = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(attribute.attr_value())) {
        return format!("{keyword}={}", escaped(&text));
    }

    // RFC 2253 writes any other value as `#` and its DER bytes in hexadecimal.
    let bytes = attribute.attr_value().to_der_vec().unwrap_or_default();
    format!("{}=#{}", keyword.unwrap_or(&number), hex(&bytes))
}

/// Decodes a string of any type that names in certificates may have. Returns `None` for other types.
fn text(value: &Any<'_>) -> Option<String> {
    let bytes = value.data;
    match value.tag() {
        Tag::PrintableString | Tag::Utf8String | Tag::Ia5String | Tag::GeneralString => {
            Some(String::from_utf8_lossy(bytes).into_owned())
        }
        Tag::T61String => Some(encoding_rs::mem::decode_latin1(bytes).into_owned()),
        Tag::BmpString => Some(encoding_rs::UTF_16BE.decode_without_bom_handling(bytes).0.into_owned()),
        _ => None,
    }
}

/// Escapes special characters, and blanks at both ends, as Java does.
fn escaped(text: &str) -> String {
    let is_blank = |c: char| c == ' ' || c == '\r';
    let inner = text.trim_matches(is_blank);
    let lead = text.len() - text.trim_start_matches(is_blank).len();

    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let is_outside = at < lead || at >= lead + inner.len();
        if c == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if is_outside || ESCAPED.contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    use super::*;

    #[test]
    fn common_name_counts_only_without_a_host_san() {
        let uri = SanType::URI("spiffe://example.org/zk1".try_into().expect("ASCII"));
        let name = SanType::DnsName("zk2".try_into().expect("ASCII"));
        let address = SanType::IpAddress(IpAddr::from([10, 0, 0, 1]));
        for (alternative, is_named) in
            [(vec![], true), (vec![uri.clone()], true), (vec![uri, name], false), (vec![address], false)]
        {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, "zk1");
            params.subject_alt_names = alternative;
            let certificate =
                params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
            let hosts = [Host::Name("zk1".to_owned())];
            assert_eq!(
                matches_any_host(certificate.der(), &hosts),
                is_named,
                "{:?}",
                params.subject_alt_names
            );
        }
    }
}
