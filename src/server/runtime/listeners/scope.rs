//! Finds the network interface that the scope of an IPv6 address names.

use std::io;

/// Returns the index of an interface, which may be given by its name.
pub(super) fn scope_of(scope: &str) -> io::Result<u32> {
    if let Ok(number) = scope.parse() {
        return Ok(number);
    }
    let table = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    number_of(scope, &table).ok_or_else(|| {
        let text = format!("no interface {scope:?} has an IPv6 address");
        io::Error::new(io::ErrorKind::AddrNotAvailable, text)
    })
}

/// Finds the index of an interface in Linux's table of IPv6 addresses: the second field of the line that ends in its
/// name.
pub(super) fn number_of(interface: &str, table: &str) -> Option<u32> {
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let number = fields.get(1).filter(|_| fields.last() == Some(&interface))?;
        u32::from_str_radix(number, 16).ok()
    })
}
