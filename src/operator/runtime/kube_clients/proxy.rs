//! Chooses the proxy for the API server as kubectl does.
//!
//! kube compares `NO_PROXY` with the address of the proxy instead of the server's, and also applies it to a `proxy-url`.

use std::net::IpAddr;

use hyper::http::uri::{InvalidUri, Uri};

/// Returns the proxy for `server`: the `proxy-url` of the kubeconfig, or else that of the environment.
pub(super) fn select(
    server: &Uri,
    configured: Option<String>,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Option<Uri>, InvalidUri> {
    let variable =
        |names: [&str; 2]| names.into_iter().filter_map(&environment).find(|value| !value.is_empty());
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']).to_ascii_lowercase();
    let port = format!(":{}", server.port_u16().unwrap_or(443));
    let excluded = variable(["NO_PROXY", "no_proxy"]).unwrap_or_default().to_ascii_lowercase();
    let mut excluded = excluded.split(',').map(str::trim).chain(["localhost", "127.0.0.0/8", "::1"]);
    let is_direct = server.scheme_str() != Some("https")
        || excluded.any(|entry| is_match(entry.strip_suffix(&port).unwrap_or(entry), &host));

    let inherited = variable(["HTTPS_PROXY", "https_proxy"]).filter(|_| !is_direct);
    let Some(url) = configured.filter(|url| !url.is_empty()).or(inherited) else { return Ok(None) };
    let url = match url.split_once("://") {
        None => format!("http://{url}"),
        // kube always lets a SOCKS proxy resolve the name, but knows only this scheme.
        Some(("socks5h", rest)) => format!("socks5://{rest}"),
        Some(_) => url,
    };
    url.parse().map(Some)
}

/// Reports whether an entry of `NO_PROXY` covers `host`.
fn is_match(entry: &str, host: &str) -> bool {
    if entry == "*" {
        return true;
    }
    match host.parse() {
        Ok(address) => is_in_network(address, entry).unwrap_or(false),
        Err(_) if entry.is_empty() => false,
        Err(_) => host == entry || host.ends_with(&format!(".{}", entry.trim_start_matches(['*', '.']))),
    }
}

/// Compares an address with a CIDR range or a single address; `None` if `network` is neither, or of the other family.
fn is_in_network(address: IpAddr, network: &str) -> Option<bool> {
    let (base, prefix) = network.split_once('/').unwrap_or((network, "128"));
    let (common, bits) = match (address, base.trim_matches(['[', ']']).parse().ok()?) {
        (IpAddr::V4(a), IpAddr::V4(b)) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), u32::BITS),
        (IpAddr::V6(a), IpAddr::V6(b)) => ((a.to_bits() ^ b.to_bits()).leading_zeros(), u128::BITS),
        _ => return None,
    };
    Some(common >= bits.min(prefix.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(server: &str, configured: &str, no_proxy: &str) -> Option<String> {
        let environment = |name: &str| match name {
            "https_proxy" => Some("proxy.test:3128".to_owned()),
            "NO_PROXY" => Some(no_proxy.to_owned()),
            _ => None,
        };
        let server = format!("https://{server}").parse().unwrap();
        select(&server, Some(configured.to_owned()), environment).unwrap().map(|url| url.to_string())
    }

    #[test]
    fn no_proxy_is_compared_with_the_api_server() {
        for (server, direct, proxied) in [
            ("api.example.com", "a, Example.com", "ample.com,proxy.test"),
            ("api.example.com", "*.example.com", ".api.example.com"),
            ("192.0.2.9:6443", "192.0.2.9:6443", "192.0.2.9:443"),
            ("192.0.2.9", "192.0.2.0/28", "192.0.2.0/29"),
            ("192.0.2.9", "*", ","),
            ("[2001:db8::1]:6443", "2001:db8::/32", "2001:db8::2"),
        ] {
            assert_eq!(proxy(server, "", direct), None, "{direct}");
            assert_eq!(proxy(server, "", proxied).as_deref(), Some("http://proxy.test:3128/"), "{proxied}");
        }
    }

    #[test]
    fn only_proxy_url_applies_to_loopback_and_overrides_no_proxy() {
        assert_eq!(proxy("127.0.0.1:6443", "", ""), None);
        assert_eq!(
            proxy("127.0.0.1:6443", "socks5h://localhost:1080", "*").unwrap(),
            "socks5://localhost:1080/"
        );
    }
}
