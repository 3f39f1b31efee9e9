//! The settings for an S3-compatible store, as the AWS command line reads them.
//!
//! In: environment variables, `~/.aws/credentials` and `~/.aws/config`. Out: credentials, region, endpoint, authorities.
//!
//! Invariants:
//! * a variable takes precedence over a file.
//!
//! See also: requests to the store (`object_store`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use rusty_s3::Credentials;

/// The settings for an S3-compatible store.
#[derive(Debug)]
pub struct AwsSettings {
    pub credentials: Credentials,
    pub region: String,
    /// The URL of a store other than AWS.
    pub endpoint: Option<String>,
    /// The file with the certificate authorities of the store.
    pub authorities: Option<PathBuf>,
}

impl AwsSettings {
    /// Reads the settings of this process.
    pub fn read() -> anyhow::Result<AwsSettings> {
        AwsSettings::of(|name| std::env::var(name).ok().filter(|value| !value.trim().is_empty()))
    }

    fn of(variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<AwsSettings> {
        let home = variable("HOME").unwrap_or_default();
        let file = |name: &str, default: &str| {
            variable(name).map_or_else(|| Path::new(&home).join(".aws").join(default), PathBuf::from)
        };

        // A variable wins over the credentials file, and that over the configuration file.
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let mut keys = section(&file("AWS_CONFIG_FILE", "config"), &profile)?;
        keys.extend(section(&file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), &profile)?);
        let value = |names: &[&str], key: &str| {
            names.iter().find_map(|name| variable(name)).or_else(|| keys.get(key).cloned())
        };

        let key = value(&["AWS_ACCESS_KEY_ID"], "aws_access_key_id");
        let secret = value(&["AWS_SECRET_ACCESS_KEY"], "aws_secret_access_key");
        let (Some(key), Some(secret)) = (key, secret) else {
            bail!(
                "no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write them to ~/.aws/credentials; roles \
                 and single sign-on are not supported"
            );
        };
        let credentials = match value(&["AWS_SESSION_TOKEN"], "aws_session_token") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };

        let region = value(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region");
        Ok(AwsSettings {
            credentials,
            region: region.unwrap_or_else(|| "us-east-1".to_owned()),
            endpoint: value(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], "endpoint_url"),
            authorities: value(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from),
        })
    }
}

/// Returns the keys of a profile in a file of the AWS command line; none if there is no file.
fn section(file: &Path, profile: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let text = match std::fs::read_to_string(file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        text => text.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let mut is_chosen = false;
    let mut keys = BTreeMap::new();
    for line in text.lines() {
        if let Some(name) = line.trim().strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            is_chosen = name.trim().trim_start_matches("profile ").trim() == profile;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_chosen) {
            keys.insert(key.trim().to_owned(), value.trim().to_owned());
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_come_before_the_files_of_a_profile() {
        let home = std::env::temp_dir().join(format!("quorate-aws-{}", std::process::id()));
        std::fs::create_dir_all(home.join(".aws")).expect("a directory");
        let write =
            |name: &str, text: &str| std::fs::write(home.join(".aws").join(name), text).expect("a file");
        write(
            "credentials",
            "[default]\naws_access_key_id = a\naws_secret_access_key = b\n[other]\naws_access_key_id=c\n",
        );
        write("config", "[default]\nregion = eu-west-1\n[profile other]\nendpoint_url = https://store:1\n");
        let read = |more: &[(&str, &str)]| {
            AwsSettings::of(|name| match name {
                "HOME" => home.to_str().map(str::to_owned),
                _ => more.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()),
            })
        };
        let settings = read(&[]).expect("the default profile");
        assert_eq!(
            (settings.credentials.key(), &*settings.region, settings.endpoint),
            ("a", "eu-west-1", None)
        );
        let other = ("AWS_PROFILE", "other");
        let error = read(&[other]).expect_err("a secret is missing").to_string();
        assert!(error.contains("AWS_SECRET_ACCESS_KEY"), "{error}");
        let settings = read(&[other, ("AWS_SECRET_ACCESS_KEY", "d")]).expect("a variable has the secret");
        assert_eq!((settings.credentials.key(), settings.credentials.secret()), ("c", "d"));
        assert_eq!((&*settings.region, settings.endpoint.as_deref()), ("us-east-1", Some("https://store:1")));
        std::fs::remove_dir_all(home).expect("it was written");
    }
}
