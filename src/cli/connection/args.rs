//! The connection flags of a command, and their precedence over variables and contexts.

use anyhow::ensure;
use clap::builder::NonEmptyStringValueParser;
use clap::error::ErrorKind;
use quorate_api::server_info::WAIT;
use quorate_tools::admin_address::Admin;
use quorate_tools::discovery::query::resolve;
use quorate_tools::discovery::survey::survey;
use quorate_tools::status::overview::Row;
use tokio::time::Instant;

use super::contexts::{Context, ContextFile, NO_CONTEXT, is_among};
use super::installed::note_login;
use super::options::{HEADING, parse_variable};
use super::{ConnectionOptions, Endpoint};
use crate::runtime::block_on;
use quorate_client::connect_string::ConnectString;

/// The ports that a command uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PortUse {
    Sessions,
    AdminOnly,
}

/// The connection flags. Variables are not read by clap, so they neither conflict with flags nor disturb offline
/// commands.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ConnectionArgs {
    /// Take the options below from this context, or from `none` [env: QUORATE_CONTEXT] [default: that of `quorate
    /// context use`].
    #[arg(long, value_name = "NAME", help_heading = HEADING, overrides_with = "context")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub context: Option<String>,
    /// For the kubectl plugin: the name of the ensemble behind --server. Variables and contexts do not apply.
    #[arg(long, value_name = "NAME", help_heading = HEADING, hide = true)]
    pub forwarded: Option<String>,
    #[command(flatten)]
    pub flags: ConnectionOptions,
}

impl ConnectionArgs {
    /// Combines flags, variables and the context, and reads the files that they name. It may prompt for a password, and
    /// exits after a usage error.
    pub fn resolve(&self) -> anyhow::Result<Endpoint> {
        let endpoint = self.resolve_named(PortUse::Sessions)?;
        self.installed_instead_of(&endpoint).inspect(note_login);
        Ok(endpoint)
    }

    /// The same for a command without a session, for which a list of admin ports is enough to name another ensemble.
    /// On a member, its ensemble may replace the default.
    pub fn resolve_admin(&self) -> anyhow::Result<Endpoint> {
        let endpoint = self.resolve_named(PortUse::AdminOnly)?;
        let Some(installed) = self.installed_instead_of(&endpoint) else { return Ok(endpoint) };
        if installed.credential.is_none() {
            note_login(&installed);
        }
        Ok(installed)
    }

    /// Returns what flags, variables and the context name, or else the default, whatever is installed on this machine.
    pub fn resolve_named(&self, ports: PortUse) -> anyhow::Result<Endpoint> {
        if self.forwarded.is_some() {
            return Ok(Endpoint { forwarded: self.forwarded.clone(), ..open_without_context(&self.flags)? });
        }
        match self.context.as_deref() {
            Some(NO_CONTEXT) => open_without_context(&self.with_variables()?),
            Some(name) => self.open_named(name),
            None => {
                let endpoint = open_current(self.with_variables()?, ports)?;
                let is_by_flag = self.flags.server.is_some() || self.flags.admin.is_some();
                let exported = parse_variable::<String>("QUORATE_CONTEXT")?.filter(|name| name != NO_CONTEXT);
                if let Some(name) = exported.filter(|_| endpoint.context.is_none() && !is_by_flag) {
                    eprintln!("warning: QUORATE_SERVER or QUORATE_ADMIN overrides QUORATE_CONTEXT={name}");
                }
                Ok(endpoint)
            }
        }
    }

    /// Returns another ensemble than that of the flags, with the credentials of flags and variables only.
    pub fn resolve_other(&self, servers: ConnectString) -> anyhow::Result<Endpoint> {
        let options = ConnectionOptions { server: Some(servers), admin: None, ..self.flags.clone() };
        let options = options.or(ConnectionOptions::credentials_in_environment());
        options.check(None)?;
        options.apply(Endpoint::default())
    }

    fn with_variables(&self) -> anyhow::Result<ConnectionOptions> {
        let mut options = self.flags.clone().or(ConnectionOptions::credentials_in_environment());
        match (&options.server, parse_variable("QUORATE_SERVER")) {
            (None, servers) => options.server = servers?,
            (Some(_), Ok(None)) => {}
            (Some(flag), Ok(Some(servers))) if is_among(flag, &servers) => {}
            // `QUORATE_ADMIN` is of another ensemble, whose past `undo` must not write into this one.
            (Some(flag), exported) => {
                self.warn_of_exported_credentials(flag, exported.ok().flatten(), &options);
                return Ok(options);
            }
        }
        if options.admin.is_none() {
            options.admin = parse_variable("QUORATE_ADMIN")?;
        }
        Ok(options)
    }

    /// Warns if `options` have credentials from variables, which were probably not meant for `servers`.
    fn warn_of_exported_credentials(
        &self,
        servers: &ConnectString,
        exported: Option<ConnectString>,
        options: &ConnectionOptions,
    ) {
        let flags = &self.flags;
        let variables = [
            ("QUORATE_AUTH_FILE", options.auth_file != flags.auth_file),
            ("QUORATE_SASL_PASSWORD_FILE", options.sasl_password_file != flags.sasl_password_file),
            ("QUORATE_TLS_CERT", options.tls_cert != flags.tls_cert),
        ];
        let used =
            Vec::from_iter(variables.into_iter().filter_map(|(name, is_used)| is_used.then_some(name)));
        if !used.is_empty() && !exported.is_some_and(|exported| is_in_ensemble(servers, &exported, options)) {
            eprintln!(
                "warning: {servers} is not in QUORATE_SERVER, but gets the credentials of {}",
                used.join(" and ")
            );
        }
    }

    /// Opens the context of `--context`. That is a flag, so no variable redirects it.
    fn open_named(&self, name: &str) -> anyhow::Result<Endpoint> {
        let context = ContextFile::read()?.find(name)?;
        if let Some(servers) = &self.flags.server {
            ensure!(
                context.has_servers(servers),
                "--server {servers} is not of context {name}; omit one of them"
            );
        }
        if let Some(admin) = &self.flags.admin {
            ensure!(
                context.may_have_admin(admin),
                "--admin {admin} is not of context {name}; omit one of them"
            );
        }

        // Beside a `QUORATE_SERVER` of another ensemble, the other variables are for that one, too.
        let exported = parse_variable::<ConnectString>("QUORATE_SERVER");
        let mut options = self.flags.clone();
        if exported.is_ok_and(|servers| servers.is_none_or(|servers| context.has_servers(&servers))) {
            options = options.or(ConnectionOptions::credentials_in_environment());
        }

        // Choosing one member must not move all paths out of the context's chroot.
        if let (Some(given), Some(own)) = (&mut options.server, &context.options.server)
            && given.chroot.is_empty()
        {
            given.chroot.clone_from(&own.chroot);
        }
        context.open(name, options)
    }
}

/// Returns whether the ensemble at `known` lists all of `servers` as its members.
fn is_in_ensemble(servers: &ConnectString, known: &ConnectString, options: &ConnectionOptions) -> bool {
    let has_all = async || {
        let rows = survey(&known.addresses, &Admin::default(), &options.read_tls().ok()?).await.rows;
        for address in &servers.addresses {
            let sockets = resolve(address, Instant::now() + WAIT).await.ok()?;
            let is_there = |row: &&Row| row.answer.sockets.iter().any(|socket| sockets.contains(socket));
            rows.iter().find(is_there)?.id?;
        }
        Some(())
    };
    // The caller may run in a runtime already.
    std::thread::scope(|scope| matches!(scope.spawn(|| block_on(has_all())).join(), Ok(Ok(Some(())))))
}

/// Opens the current context, unless the options name another ensemble.
fn open_current(options: ConnectionOptions, ports: PortUse) -> anyhow::Result<Endpoint> {
    let names_ensemble = options.server.is_some()
        || ports == PortUse::AdminOnly && matches!(options.admin, Some(Admin::At(_)));
    let (name, context) = match current_context() {
        Ok(Some(current)) => current,
        Ok(None) => {
            if !names_ensemble && parse_variable::<String>("QUORATE_CONTEXT")?.is_none() {
                ContextFile::check_named()?;
            }
            return open_without_context(&options);
        }
        // A damaged file must not stop a command that names its ensemble.
        Err(error) if names_ensemble => {
            eprintln!("quorate: continuing without a context: {error:#}");
            return open_without_context(&options);
        }
        Err(error) => return Err(error),
    };

    let is_own = match &options.server {
        Some(servers) => {
            context.has_servers(servers) && options.admin.iter().all(|admin| context.may_have_admin(admin))
        }
        None => options.admin.iter().all(|admin| context.has_admin(admin)),
    };
    if is_own {
        return context.open(&name, options);
    }

    // The context's servers would mix two ensembles in one command, and localhost may be a third.
    ensure!(
        names_ensemble,
        "the admin address is not that of the current context, {name}; add --server or --context"
    );
    open_without_context(&options)
}

fn current_context() -> anyhow::Result<Option<(String, Context)>> {
    let exported = parse_variable::<String>("QUORATE_CONTEXT")?;
    if exported.as_deref() == Some(NO_CONTEXT) {
        return Ok(None);
    }
    let file = ContextFile::read()?;
    let Some(name) = file.selected() else { return Ok(None) };
    file.find(&name).map(|context| Some((name, context)))
}

fn open_without_context(options: &ConnectionOptions) -> anyhow::Result<Endpoint> {
    if let Err(error) = options.check(None) {
        clap::Error::raw(ErrorKind::MissingRequiredArgument, format!("{error}\n")).exit();
    }
    options.apply(Endpoint::default())
}
