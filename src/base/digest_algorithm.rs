//! Hash algorithms for ids of the scheme `digest`, by their names in Java.
//!
//! Invariants:
//! * every hash of Java's own providers is supported, since an ensemble may have used any of them in its ACLs.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DigestAlgorithm {
    Md2,
    Md5,
    /// SHA-1, ZooKeeper's default.
    #[default]
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    /// SHA-512/224: SHA-512 with 224 bits.
    Sha512Bits224,
    /// SHA-512/256: SHA-512 with 256 bits.
    Sha512Bits256,
    Sha3Bits224,
    Sha3Bits256,
    Sha3Bits384,
    Sha3Bits512,
}

const NAMES: [(DigestAlgorithm, &str); 13] = [
    (DigestAlgorithm::Md2, "MD2"),
    (DigestAlgorithm::Md5, "MD5"),
    (DigestAlgorithm::Sha1, "SHA-1"),
    (DigestAlgorithm::Sha224, "SHA-224"),
    (DigestAlgorithm::Sha256, "SHA-256"),
    (DigestAlgorithm::Sha384, "SHA-384"),
    (DigestAlgorithm::Sha512, "SHA-512"),
    (DigestAlgorithm::Sha512Bits224, "SHA-512/224"),
    (DigestAlgorithm::Sha512Bits256, "SHA-512/256"),
    (DigestAlgorithm::Sha3Bits224, "SHA3-224"),
    (DigestAlgorithm::Sha3Bits256, "SHA3-256"),
    (DigestAlgorithm::Sha3Bits384, "SHA3-384"),
    (DigestAlgorithm::Sha3Bits512, "SHA3-512"),
];

impl DigestAlgorithm {
    /// Returns the algorithm with this name. As in Java, case is ignored, and the hyphen is optional.
    pub fn parse(name: &str) -> Option<DigestAlgorithm> {
        let plain = |name: &str| name.replace('-', "").to_ascii_uppercase();
        let name = if name.eq_ignore_ascii_case("SHA") { "SHA-1" } else { name };
        NAMES.iter().find(|(_, known)| plain(known) == plain(name)).map(|(algorithm, _)| *algorithm)
    }

    /// Returns the algorithm's name in Java.
    pub fn name(self) -> &'static str {
        let known = NAMES.iter().find(|(algorithm, _)| *algorithm == self);
        known.expect("every algorithm has a name").1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn algorithms_parse_from_java_names() {
        for (algorithm, name) in NAMES {
            assert_eq!(DigestAlgorithm::parse(name), Some(algorithm));
            assert_eq!(DigestAlgorithm::parse(&algorithm.name().to_lowercase()), Some(algorithm));
        }
        assert_eq!(["SHA", "SHA1", "sha256"].map(DigestAlgorithm::parse), {
            [DigestAlgorithm::Sha1, DigestAlgorithm::Sha1, DigestAlgorithm::Sha256].map(Some)
        });
        assert_eq!(["", "SHA-0", "CRC32"].map(DigestAlgorithm::parse), [None; 3]);
    }
}
