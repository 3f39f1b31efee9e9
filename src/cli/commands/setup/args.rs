//! The arguments of `quorate setup`.

use std::net::IpAddr;
use std::path::PathBuf;

use quorate_core::tree::tenant::{validate_name, validate_path};
use quorate_security::certificate::GUEST;

use super::folders::ADMIN;

/// Arguments of `quorate setup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate setup new prod zk1 zk2 zk3 --app shop      writes prod/zk1 to prod/zk3, and prod/admin
  sudo quorate setup install zk1                     on the machine zk1")]
pub struct SetupArgs {
    #[command(subcommand)]
    pub(super) command: SetupCommand,
    /// Print JSON, one object per line.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

#[derive(Debug, clap::Subcommand)]
pub enum SetupCommand {
    /// Write a folder for each machine of a new ensemble, and one for its administrator.
    #[command(after_help = "Examples:\n  quorate setup new prod zk1 zk2 zk3 --app shop")]
    New(NewArgs),
    /// Install a machine's folder and the service, or select the context of another folder.
    #[command(after_help = "Examples:\n  sudo quorate setup install zk1\n  quorate setup install prod/admin")]
    Install {
        /// The folder of this machine, of the administrator, or of an application.
        folder: PathBuf,
        /// Write a machine's files below this directory, without creating a user or setting owners.
        #[arg(long, value_name = "DIR")]
        root: Option<PathBuf>,
    },
    /// Write new certificates into the machines' folders.
    #[command(after_help = "Examples:\n  quorate setup renew prod/admin")]
    Renew {
        /// The administrator's folder.
        folder: PathBuf,
    },
    /// Write the folder of a further member, which joins as an observer.
    #[command(after_help = "Examples:\n  quorate setup add-member prod/admin zk4")]
    AddMember {
        /// The administrator's folder.
        folder: PathBuf,
        /// Name or IP address of the machine.
        #[arg(value_parser = parse_host)]
        host: String,
        /// List the member as a voter in all folders, after `reconfig` has given it a vote.
        #[arg(long)]
        joined: bool,
    },
    /// Give an application a login, and a bundle for the path /NAME.
    #[command(after_help = "Examples:\n  quorate setup add-app prod/admin billing")]
    AddApp {
        /// The administrator's folder.
        folder: PathBuf,
        /// The name of the application, its user and its path.
        #[arg(value_parser = parse_app)]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct NewArgs {
    /// A new or empty directory, whose name becomes that of the context.
    pub dir: PathBuf,
    /// Names or IP addresses of the machines, as members and clients reach them.
    #[arg(required = true, value_name = "HOST", value_parser = parse_host, value_delimiter = ',')]
    pub hosts: Vec<String>,
    /// Give this application a login, and a bundle for the path /NAME. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = parse_app)]
    pub app: Vec<String>,
    /// Leave out TLS and required logins, for a trusted network.
    #[arg(long, conflicts_with = "app")]
    pub insecure: bool,
}

/// Returns a host in its canonical form, which is also the name of its folder.
pub fn parse_host(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return match address.is_unspecified() {
            true => Err("expected the address at which others reach the machine".to_owned()),
            false => Ok(address.to_string()),
        };
    }

    let host = text.to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let ends_in_number = host.rsplit('.').next().is_some_and(|label| label.parse::<u64>().is_ok());
    if host.len() > 253 || !host.split('.').all(is_label) || ends_in_number {
        return Err("expected a host name or an IP address, without a port".to_owned());
    }
    if [ADMIN, GUEST].contains(&host.as_str()) {
        return Err("this name is reserved; use the machine's full name or its address".to_owned());
    }
    Ok(host)
}

pub fn parse_app(name: &str) -> Result<String, String> {
    validate_name(name)?;
    validate_path(&format!("/{name}"))?;
    if name == "super" {
        return Err("this is the administrator's name".to_owned());
    }
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return Err("expected a letter or a digit first".to_owned());
    }
    Ok(name.to_owned())
}
