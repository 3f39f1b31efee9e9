//! The arguments of `quorate setup`.

use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};

use quorate_base::settings::canonical_key;
use quorate_core::tree::tenant::{validate_name, validate_path};
use quorate_security::certificate::GUEST;

use super::backups::schedule::BackupArgs;
use super::folders::ADMIN;

/// Arguments of `quorate setup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate setup new prod zk1 zk2 zk3 --app shop      writes prod/zk1 to prod/zk3, and prod/admin
  quorate deploy                                     installs and starts the members, over ssh")]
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
    #[command(after_help = "\
Examples:
  quorate setup new prod zk1 zk2 zk3 --app shop
  quorate setup new prod zk1 zk2 zk3 --log-dir /mnt/fast/quorate --name zk.example.com
  quorate setup new prod zk1 zk2 zk3 --ca-cert chain.pem --ca-key ca.key")]
    New(NewArgs),
    /// Install a machine's folder and the service, or select the context of another folder.
    #[command(after_help = "Examples:\n  sudo quorate setup install zk1\n  quorate setup install prod/admin")]
    Install {
        /// The folder of this machine, of the administrator, or of an application.
        folder: PathBuf,
        /// Write a machine's files below this directory, without creating a user or setting owners.
        #[arg(long, value_name = "DIR")]
        root: Option<PathBuf>,
        /// Install a machine's folder even if it is older than the installed one.
        #[arg(long)]
        force: bool,
    },
    /// Write new certificates into the machines' folders.
    #[command(after_help = "\
Examples:
  quorate setup renew prod/admin
  quorate setup renew prod/admin --name zk.example.com --remove-name 10.0.0.9
  quorate setup renew prod/admin --ca-cert chain.pem --ca-key ca.key")]
    Renew(RenewArgs),
    /// Schedule backups to a directory or a bucket, or change or end their schedule.
    #[command(after_help = "\
Every member checks at least hourly whether the current period has a backup, and saves one if not.
Periods of 24h begin at midnight in UTC. What you leave out of a later command stays as it is.

Examples:
  quorate setup backup prod/admin /var/backups/quorate
  quorate setup backup prod/admin s3://backups/prod --every 6h --keep 28 --env-file s3.env
  quorate setup backup prod/admin --off")]
    Backup(BackupArgs),
    /// Write the folder of a further member.
    #[command(after_help = "Examples:\n  quorate setup add-member prod/admin zk4")]
    AddMember {
        /// The administrator's folder.
        folder: PathBuf,
        /// Name or IP address of the machine.
        #[arg(value_parser = parse_host)]
        host: String,
        /// Let it join as an observer, which has no vote.
        #[arg(long)]
        observer: bool,
        /// List the member as a voter in all folders, after a `quorate member promote` by hand.
        #[arg(long, conflicts_with = "observer")]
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
    /// Change settings of all members, or their memory limit.
    #[command(after_help = "\
Examples:
  quorate setup set prod/admin maxClientCnxns=200
  quorate setup set prod/admin --unset maxClientCnxns --memory 4G")]
    Set(SetArgs),
    /// Change an application's password without an outage. Both passwords work until you finish.
    #[command(after_help = "\
Examples:
  quorate setup rotate-password prod/admin shop
  quorate setup rotate-password prod/admin shop --finish")]
    RotatePassword(RotateArgs),
    /// Revoke a leaked password at once, and write a new one.
    #[command(after_help = "\
Examples:
  quorate setup new-password prod/admin shop
  quorate setup new-password prod/admin super")]
    NewPassword {
        /// The administrator's folder.
        folder: PathBuf,
        /// An application, or `super` for the administrator's password and token.
        #[arg(value_parser = |name: &str| if name == "super" { Ok(name.to_owned()) } else { parse_app(name) })]
        user: String,
    },
    /// Remove an application's login. Its data stays.
    #[command(after_help = "Examples:\n  quorate setup remove-app prod/admin billing")]
    RemoveApp {
        /// The administrator's folder.
        folder: PathBuf,
        /// The name of the application.
        #[arg(value_parser = parse_app)]
        name: String,
    },
    /// Take a member out of all folders.
    #[command(after_help = "Examples:\n  quorate setup remove-member prod/admin zk4")]
    RemoveMember {
        /// The administrator's folder.
        folder: PathBuf,
        /// Name or IP address of the machine.
        #[arg(value_parser = parse_host)]
        host: String,
    },
    /// Replace a lost administrator's folder. Passwords and data stay, and the authorities are new.
    #[command(after_help = "Examples:\n  quorate setup rebuild prod zk1-etc")]
    Rebuild {
        /// The directory for the folders.
        dir: PathBuf,
        /// A copy of /etc/quorate of a member that has the latest folder.
        from: PathBuf,
        #[command(flatten)]
        authority: AuthorityArgs,
    },
    /// For the timer on a member's machine: save a backup, if one is due.
    #[command(hide = true)]
    RunBackup {
        /// The directory that `install --root` has written.
        #[arg(long, value_name = "DIR", default_value = "/")]
        root: PathBuf,
    },
    /// For `quorate deploy`: its steps on a member's machine.
    #[command(subcommand, hide = true)]
    Service(ServiceCommand),
}

#[derive(Debug, clap::Subcommand)]
pub enum ServiceCommand {
    /// Print the version of the messages of `serve`.
    Protocol,
    /// Take the requests of `quorate deploy` from standard input.
    Serve,
    /// Install a machine's folder, and reload the server if it needs that.
    Update {
        /// The folder of this machine.
        folder: PathBuf,
        /// Enable and start the server if it is stopped.
        #[arg(long)]
        start: bool,
    },
    /// Print whether the server runs, and whether a restart is due.
    State,
    /// Restart the running server, if that is due.
    Restart {
        /// When the script has asked for it, in seconds since 1970 on this machine.
        asked: u64,
    },
    /// Fail unless this user can load the settings, and the files that they name.
    Load {
        /// A zoo.cfg [default: the installed one].
        config: Option<PathBuf>,
    },
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("changes").args(["settings", "unset", "memory"]).multiple(true).required(true))]
pub struct SetArgs {
    /// The administrator's folder.
    pub folder: PathBuf,
    /// Settings of zoo.cfg.
    #[arg(value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub settings: Vec<(String, String)>,
    /// Remove this setting. May be repeated.
    #[arg(long, value_name = "KEY", value_parser = |key: &str| Ok::<_, String>(canonical_key(key).to_owned()))]
    pub unset: Vec<String>,
    /// Limit the memory of each member, such as 4G; `infinity` for no limit.
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    pub memory: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct RotateArgs {
    /// The administrator's folder.
    pub folder: PathBuf,
    /// The name of the application.
    #[arg(value_parser = parse_rotating_app)]
    pub name: String,
    /// Revoke the old password. `quorate deploy` first waits until no client has it.
    #[arg(long)]
    pub finish: bool,
    /// Revoke the new password instead, once the application has the old one again.
    #[arg(long, conflicts_with = "finish")]
    pub abandon: bool,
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
    #[arg(long, conflicts_with_all = ["app", "name", "ca_cert"])]
    pub insecure: bool,
    /// Limit the memory of each member, such as 4G. Writes that would exceed it are refused.
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    pub memory: Option<String>,
    /// Keep the transaction logs in this directory of each machine, as on a disk of their own.
    #[arg(long, value_name = "DIR", value_parser = parse_directory)]
    pub log_dir: Option<String>,
    /// A further name or address by which clients reach the members, as of a load balancer. May be repeated.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    pub name: Vec<String>,
    #[command(flatten)]
    pub authority: AuthorityArgs,
}

#[derive(Debug, clap::Args)]
pub struct RenewArgs {
    /// The administrator's folder.
    pub folder: PathBuf,
    /// Add a name or address by which clients reach the members. May be repeated.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    pub name: Vec<String>,
    /// Remove such a name. May be repeated.
    #[arg(long, value_name = "HOST", value_parser = parse_host)]
    pub remove_name: Vec<String>,
    #[command(flatten)]
    pub authority: AuthorityArgs,
}

#[derive(Debug, clap::Args)]
pub struct AuthorityArgs {
    /// Let your own CA issue the certificates that clients see: its certificate, and its issuers up to the root (PEM).
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    pub ca_cert: Option<PathBuf>,
    /// The unencrypted key of that CA (PEM). Only the administrator's folder gets a copy.
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    pub ca_key: Option<PathBuf>,
}

/// Returns a directory of the members' machines in its canonical form. The units must be able to write in it.
pub fn parse_directory(text: &str) -> Result<String, String> {
    let path = PathBuf::from_iter(Path::new(text).components());
    let has_parent_dir = path.components().any(|part| part == Component::ParentDir);
    if !path.is_absolute() || path.parent().is_none() || has_parent_dir || text.contains(char::is_control) {
        return Err("expected an absolute path on the members' machines".to_owned());
    }
    let is_below = |dirs: &[&str]| dirs.iter().any(|dir| path.starts_with(dir));
    if is_below(&["/boot", "/efi", "/etc", "/usr"]) && !is_below(&["/usr/local"]) {
        return Err("the service cannot write there".to_owned());
    }
    if is_below(&["/dev", "/proc", "/run", "/sys", "/tmp"]) {
        return Err("files there do not survive a reboot".to_owned());
    }
    Ok(path.to_string_lossy().into_owned())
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

fn parse_rotating_app(name: &str) -> Result<String, String> {
    if name == "super" {
        return Err(
            "the administrator cannot have two passwords; use `quorate setup new-password`".to_owned()
        );
    }
    parse_app(name)
}

/// Returns a value of systemd's `MemoryMax`.
pub fn parse_memory(text: &str) -> Result<String, String> {
    let size = text.strip_suffix("iB").or(text.strip_suffix(['i', 'B'])).unwrap_or(text).to_ascii_uppercase();
    match memory_bytes(&size) {
        _ if text == "infinity" => Ok(text.to_owned()),
        Some(bytes) if bytes >= 64 << 20 && !size.starts_with('+') => Ok(size),
        Some(_) | None => Err("expected a size of at least 64M, such as 512M or 4G".to_owned()),
    }
}

/// Returns the bytes in a result of [`parse_memory`]; `None` for `infinity`.
pub fn memory_bytes(size: &str) -> Option<u64> {
    let in_unit =
        |(unit, shift): (char, u8)| Some(u64::from(size.strip_suffix(unit)?.parse::<u32>().ok()?) << shift);
    [('M', 20), ('G', 30)].into_iter().find_map(in_unit)
}

fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((canonical_key(key.trim()).to_owned(), value.trim().to_owned()))
}
