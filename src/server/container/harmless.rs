//! Variables and properties whose names are about security, but whose loss opens nothing.

/// Beginnings of names that protect nothing, in lower case and without separators. A provider only adds a way to log in, the
/// tree's digest is a checksum, and ZooKeeper does not read the others.
const INERT: [&str; 4] = ["authprovider", "digestenabled", "jaasloginrenew", "requireclientauthscheme"];
/// Parts of names with which `no` asks for a protection.
const INVERTED: [&str; 9] = [
    "anonymous",
    "digestauthenticationprovider",
    "disable",
    "insecure",
    "noauth",
    "optional",
    "skipauth",
    "unauth",
    "without",
];

/// Returns whether a server is no less protected if it ignores this variable or property.
pub(super) fn opens_nothing(name: &str, value: &str) -> bool {
    let is_off = ["no", "false", "0"].iter().any(|word| word.eq_ignore_ascii_case(value.trim()));
    is_inert(name, value) || is_off && !INVERTED.iter().any(|part| letters(name).contains(part))
}

/// Returns whether a variable or property neither tightens nor loosens security.
pub(super) fn is_inert(name: &str, value: &str) -> bool {
    let key = ["ZOOKEEPER_", "ZOO_CFG_", "ZOO_"].iter().find_map(|prefix| name.strip_prefix(prefix));
    let key = letters(key.unwrap_or(name));
    INERT.iter().any(|start| key.starts_with(start))
        || (name, value) == ("java.security.krb5.conf", "/etc/krb5.conf")
}

fn letters(name: &str) -> String {
    name.replace(['.', '_'], "").to_ascii_lowercase()
}
