//! The context in the folder of an administrator or an application. Its paths are relative, so the folder can move.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::deploy::pending::PendingJobs;
use super::files;
use super::folders::CONFIG;
use super::roster::{LABEL, MemberLabel, ROSTER};
use super::settings::{CONFIG_DIR, admin_ports};
use crate::commands::data_dirs::OutputFormat;
use crate::connection::contexts::{Context, ContextFile};
use crate::connection::{ConnectionOptions, Endpoint};
use crate::terminal::result_output::{explain, print_result};

pub const CONTEXTS: &str = "contexts.json";

pub fn write_context(folder: &Path, name: &str, options: &Value) -> anyhow::Result<()> {
    let text = files::to_json(&json!({"current": name, "contexts": {name: options}}))?;
    files::write_derived(&folder.join(CONTEXTS), &text)
}

/// Returns the name and the options of a folder's context, with absolute paths.
pub fn read_context(folder: &Path) -> anyhow::Result<(String, ConnectionOptions)> {
    let path = folder.canonicalize()?.join(CONTEXTS);
    let file: ContextFile = files::read_json(&path)?;
    let name = file.current.clone().with_context(|| format!("{} selects no context", path.display()))?;
    let mut options = file.find(&name)?.options;
    for secret in options.files_mut() {
        *secret = path.with_file_name(&*secret);
    }
    Ok((name, options))
}

/// Returns the secure ensemble whose member is installed on this machine, without a login.
pub fn installed_ensemble() -> Option<Endpoint> {
    let dir = Path::new(CONFIG_DIR);
    let roster = files::read_json::<MemberLabel>(&dir.join(LABEL)).ok()?.ensemble;
    let admin = admin_ports(&files::read_config(&dir.join(CONFIG)).ok()??);
    let options = json!({"server": roster.connect_string(), "admin": admin, "tlsCa": dir.join("ca.crt")});
    let options: ConnectionOptions = serde_json::from_value(options).ok().filter(|_| roster.secure)?;
    options.apply(Endpoint::default()).ok()
}

/// Returns the administrator's folder of the context `name`, by default the current one; `None` for any other context.
pub fn folder_of_context(name: Option<&str>) -> anyhow::Result<Option<PathBuf>> {
    let file = ContextFile::read()?;
    let Some(name) = name.map(str::to_owned).or_else(|| file.selected()) else { return Ok(None) };
    let folder = file.find(&name)?.options.auth_file.and_then(|auth| Some(auth.parent()?.to_owned()));
    Ok(folder.filter(|folder| folder.join(ROSTER).exists()))
}

/// Returns whether the current context is that of this administrator's folder.
pub fn is_current(admin: &Path) -> bool {
    let current = folder_of_context(None).ok().flatten().and_then(|folder| folder.canonicalize().ok());
    current.is_some() && current == admin.canonicalize().ok()
}

/// Returns the hosts that a deployment has left out, if `context` is that of an administrator's folder.
pub fn hosts_behind(context: Option<&str>) -> Vec<String> {
    let folder = context.and_then(|name| folder_of_context(Some(name)).ok()?);
    let jobs = folder.and_then(|folder| PendingJobs::read(&folder).ok());
    jobs.unwrap_or_default().behind.into_keys().collect()
}

/// Gives the user's copy of a folder's context the present members and ports, if there is such a copy.
pub fn refresh_context(admin: &Path) -> anyhow::Result<()> {
    let (name, options) = read_context(admin)?;
    let saved = ContextFile::read().ok().and_then(|mut file| file.contexts.remove(&name));
    let Some(mut context) = saved.filter(|saved| saved.options.auth_file == options.auth_file) else {
        return Ok(());
    };

    let before = json!(context);
    (context.options.server, context.options.admin) = (options.server, options.admin);
    if json!(context) != before {
        ContextFile::update(|file| {
            file.contexts.insert(name, context);
            Ok(())
        })?;
    }
    Ok(())
}

/// Saves a folder's context among those of the user, and selects it. Returns its name, and whether that is a change.
pub fn select_context(folder: &Path) -> anyhow::Result<(String, bool)> {
    let (name, options) = read_context(folder)?;
    options.apply(Endpoint::default())?;

    let secrets = |of: &ConnectionOptions| (of.auth_file.clone(), of.sasl_password_file.clone());
    let has_changed = ContextFile::update(|file| {
        ensure!(
            file.contexts.get(&name).is_none_or(|old| secrets(&old.options) == secrets(&options)),
            "you have another context named {name}; remove it with `quorate context remove {name}`, or set \
             QUORATE_CONTEXTS_FILE={}",
            folder.join(CONTEXTS).display()
        );
        file.contexts.insert(name.clone(), Context { kubernetes: None, options });
        file.current = Some(name.clone());
        Ok(())
    })?;
    Ok((name, has_changed))
}

/// Runs `quorate setup install` for a folder with a context.
pub fn install_context(folder: &Path, form: OutputFormat) -> anyhow::Result<()> {
    let (name, has_changed) = select_context(folder)?;
    if !has_changed {
        explain!(form, "nothing was changed: you already have this context")?;
    }
    let mut result = crate::commands::context::explain_current(&name, form)?;
    result["changed"] = json!(has_changed);
    Ok(print_result(form, &result)?)
}
