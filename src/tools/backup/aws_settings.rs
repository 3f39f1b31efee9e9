//! The settings for S3 that the AWS command line has and `object_store` lacks: its files, and its choice of the endpoint.
//!
//! It reads `~/.aws/credentials` and `~/.aws/config`, and sets the variables that `object_store` understands.
//!
//! Invariants:
//! * a variable takes precedence over a file;
//! * a session token in a file is used only with the key in that file.
//!
//! See also: requests to the store (`bucket`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::bucket::Variables;
use quorate_base::text::decode_commented;

/// The keys in the files, and the variables that they stand for. Of two keys for a variable the first one wins.
const KEYS: [(&str, &str); 9] = [
    ("aws_access_key_id", "AWS_ACCESS_KEY_ID"),
    ("aws_secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("aws_session_token", "AWS_SESSION_TOKEN"),
    ("region", "AWS_DEFAULT_REGION"),
    ("s3.endpoint_url", "AWS_ENDPOINT_URL"),
    ("endpoint_url", "AWS_ENDPOINT_URL"),
    ("ca_bundle", "AWS_CA_BUNDLE"),
    ("role_arn", "AWS_ROLE_ARN"),
    ("web_identity_token_file", "AWS_WEB_IDENTITY_TOKEN_FILE"),
];
const VIRTUAL_HOST: &str = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";

/// Adds the settings of the files to the variables, and the endpoint of this bucket.
pub fn complete(variables: &mut Variables, bucket: &str) -> anyhow::Result<()> {
    let home = variables.get("HOME").cloned().unwrap_or_default();
    let file = |name: &str, default: &str| {
        variables.get(name).map_or_else(|| Path::new(&home).join(".aws").join(default), PathBuf::from)
    };
    let profile = variables.get("AWS_PROFILE").map_or("default", String::as_str);

    // A key in the credentials file replaces the same key in the config file.
    let config = file("AWS_CONFIG_FILE", "config");
    let mut keys = section(&config, profile)?;
    keys.extend(section(&file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), profile)?);
    if let Some(services) = keys.get("services") {
        keys.extend(section(&config, &format!("services {services}"))?);
    }

    // A session token belongs to one access key, so the token in a file does not fit a key from the environment.
    if variables.contains_key("AWS_ACCESS_KEY_ID") {
        keys.remove("aws_session_token");
    }

    // `object_store` has two names for the endpoint, and `choose_endpoint` reads only one of them.
    if let Some(endpoint) = variables.remove("AWS_ENDPOINT") {
        variables.entry("AWS_ENDPOINT_URL".to_owned()).or_insert(endpoint);
    }

    for (key, name) in KEYS {
        if let Some(value) = keys.remove(key) {
            variables.entry(name.to_owned()).or_insert(value);
        }
    }

    choose_endpoint(variables, bucket, keys.get("s3.addressing_style").map(String::as_str));
    Ok(())
}

/// Sets the endpoint, and whether the bucket is in the name of the host or in the path.
fn choose_endpoint(variables: &mut Variables, bucket: &str, style: Option<&str>) {
    let region =
        variables.get("AWS_REGION").or(variables.get("AWS_DEFAULT_REGION")).cloned().unwrap_or_default();
    let given = variables.remove("AWS_ENDPOINT_URL_S3").or(variables.remove("AWS_ENDPOINT_URL"));
    let is_virtual = match (variables.get(VIRTUAL_HOST), style) {
        (Some(flag), _) => ["true", "1", "on", "yes", "y"].contains(&flag.to_lowercase().as_str()),
        (None, Some("virtual")) => true,
        (None, Some("path")) => false,
        // Certificates of AWS cover only one label before its domain, and other stores may have no name for each bucket.
        (None, _) => given.is_none() && !bucket.contains('.'),
    };
    variables.entry(VIRTUAL_HOST.to_owned()).or_insert(is_virtual.to_string());

    // `object_store` knows only the domain amazonaws.com.
    let domain = match region.split('-').next() {
        Some("cn") => Some("amazonaws.com.cn"),
        Some("eusc") => Some("amazonaws.eu"),
        _ => None,
    };
    let service = |name: &str| domain.map(|domain| format!("https://{name}.{region}.{domain}"));
    if let Some(endpoint) = service("sts") {
        variables.entry("AWS_ENDPOINT_URL_STS".to_owned()).or_insert(endpoint);
    }

    // It also expects the bucket in the name of a virtual host, where the command line adds it.
    let Some(mut endpoint) = given.or(service("s3")) else { return };
    let host = format!("://{bucket}.");
    if is_virtual && !endpoint.contains(&host) {
        endpoint = endpoint.replacen("://", &host, 1);
    }
    variables.insert("AWS_ENDPOINT_URL".to_owned(), endpoint.trim_end_matches('/').to_owned());
}

/// Returns the keys of a section in a file of the AWS command line; none if there is no file. A nested key is `outer.inner`.
fn section(file: &Path, name: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let decode = |bytes| decode_commented(bytes, |line| line.starts_with(['#', ';']));
    let text = match std::fs::File::open(file).and_then(quorate_base::text::read).and_then(decode) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        text => text.with_context(|| format!("cannot read {}", file.display()))?,
    };

    let (mut is_chosen, mut outer, mut keys) = (false, String::new(), BTreeMap::new());
    for line in text.lines() {
        if let Some((title, _)) = line.trim().strip_prefix('[').and_then(|line| line.split_once(']')) {
            is_chosen = title.trim().trim_start_matches("profile ").trim() == name;
            outer.clear();
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_chosen) {
            // Indented keys belong to the last key without a value, such as `s3 =`.
            if !line.starts_with([' ', '\t']) {
                outer.clear();
            }
            match (key.trim().to_lowercase(), value.trim()) {
                (key, "") => outer = key + ".",
                (key, value) => drop(keys.insert(format!("{outer}{key}"), value.to_owned())),
            }
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(given: &[(&str, &str)], bucket: &str) -> Variables {
        let mut variables = Variables::from([("HOME".to_owned(), "/nonexistent".to_owned())]);
        variables.extend(given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        complete(&mut variables, bucket).unwrap();
        variables
    }

    #[test]
    fn variables_come_before_the_files_of_a_profile() {
        let dir = std::env::temp_dir().join(format!("quorate-aws-{}", std::process::id()));
        std::fs::create_dir_all(dir.join(".aws")).unwrap();
        let credentials = "[default] # comment\nAWS_ACCESS_KEY_ID = a\naws_session_token = t\n[other]\naws_access_key_id=c\n";
        std::fs::write(dir.join(".aws/credentials"), credentials).unwrap();
        let config = "[default]\nregion = eu-west-1\n[profile other]\nservices = own\ns3 =\n  addressing_style = virtual\n\
                      [services own]\ns3 =\n  endpoint_url = https://store:1\nsts =\n  endpoint_url = https://other\n";
        std::fs::write(dir.join(".aws/config"), config).unwrap();
        let home = ("HOME", dir.to_str().unwrap());

        let plain = completed(&[home], "b");
        assert_eq!([&plain["AWS_ACCESS_KEY_ID"], &plain["AWS_SESSION_TOKEN"]], ["a", "t"]);
        assert_eq!(plain["AWS_DEFAULT_REGION"], "eu-west-1");
        let own_key = completed(&[home, ("AWS_ACCESS_KEY_ID", "d")], "b");
        assert_eq!((&*own_key["AWS_ACCESS_KEY_ID"], own_key.get("AWS_SESSION_TOKEN")), ("d", None));
        let other = completed(&[home, ("AWS_PROFILE", "other")], "b");
        assert_eq!([&other["AWS_ACCESS_KEY_ID"], &other["AWS_ENDPOINT_URL"]], ["c", "https://b.store:1"]);
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn endpoint_follows_style_and_partition() {
        let endpoint = |given: &[(&str, &str)], bucket| {
            let variables = completed(given, bucket);
            format!(
                "{} {}",
                variables.get("AWS_ENDPOINT_URL").map_or("default", |url| url),
                variables[VIRTUAL_HOST]
            )
        };
        let (store, is_virtual) = (("AWS_ENDPOINT_URL", "http://store/"), (VIRTUAL_HOST, "true"));
        assert_eq!(endpoint(&[], "b"), "default true");
        assert_eq!(endpoint(&[], "b.c"), "default false");
        assert_eq!(endpoint(&[store], "b"), "http://store false");
        assert_eq!(endpoint(&[store, is_virtual], "b"), "http://b.store true");
        assert_eq!(
            endpoint(&[("AWS_ENDPOINT_URL_S3", "http://b.own"), store, is_virtual], "b"),
            "http://b.own true"
        );
        assert_eq!(
            endpoint(&[("AWS_REGION", "cn-north-1")], "b"),
            "https://b.s3.cn-north-1.amazonaws.com.cn true"
        );
    }
}
