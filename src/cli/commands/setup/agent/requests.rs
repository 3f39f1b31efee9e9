//! Handles the requests of `quorate deploy`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::net::TcpListener;
use std::path::{Component, Path, PathBuf};
use std::time::UNIX_EPOCH;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_base::settings::ZooCfg;
use serde_json::{Value, json};

use super::due_steps::{DueSteps, Step};
use super::portion::{Portion, Portions};
use super::program::Programs;
use super::protocol::{BUSY, Baseline, MachineReport, OwnWord, PendingChanges, Request, ServiceState};
use super::restore::{self, Restore};
use super::service::{self, Service, systemctl};
use super::trial::Trial;
use super::{own_word, ports};
use crate::commands::data_dirs::OutputFormat;
use crate::commands::setup::backups::timer;
use crate::commands::setup::files;
use crate::commands::setup::folders::CONFIG;
use crate::commands::setup::install::{InstallPlan, OlderFolder, PROGRAM, server_group, steps_for};
use crate::commands::setup::member_dirs::{MemberDirs, create_dir};
use crate::commands::setup::roster::{LABEL, MemberLabel};
use crate::commands::setup::settings::{CONFIG_DIR, admin_port, init_limit};
use crate::commands::snapshot::space::{DATA_BYTES_MIN, check_space};

/// Has the lock, and the staged folder. It is in memory, so no copy of a secret outlasts a crash.
const RUN_DIR: &str = "/run/quorate-deploy";
/// The free space that a change of the files needs, with room to spare.
const CONFIG_BYTES_MIN: u64 = 1 << 20;
const TEXT: OutputFormat = OutputFormat { json: false };

pub struct Agent {
    /// The applications whose rotation ends; `None` before a folder is staged.
    finishing: Option<BTreeSet<String>>,
    programs: Programs,
    restore: Restore,
    listeners: Vec<TcpListener>,
    _lock: File,
}

impl Drop for Agent {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(staged_folder()));
    }
}

impl Agent {
    pub fn lock() -> anyhow::Result<Agent> {
        create_dir(Path::new(RUN_DIR), 0o711, None, None)?;
        let path = Path::new(RUN_DIR).join("lock");
        if !path.exists() {
            File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        }
        let lock = File::open(&path)?;
        lock.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
        ensure!(lock.try_lock().is_ok(), BUSY);

        let (programs, restore) = (Programs::find()?, Restore::default());
        Ok(Agent { finishing: None, programs, restore, listeners: Vec::new(), _lock: lock })
    }

    /// Returns a file without a name, which a full disk does not affect.
    pub fn scratch_file(&self) -> anyhow::Result<File> {
        Ok(tempfile::tempfile_in(RUN_DIR)?)
    }

    /// Returns the result of a request. The bytes of an `attachment` follow the reply.
    pub fn on_request(
        &mut self,
        request: Request,
        input: &mut dyn Read,
        attachment: &mut Option<File>,
    ) -> anyhow::Result<Value> {
        match request {
            Request::Report => return Ok(json!(self.report()?)),
            Request::Dial { addresses } => return Ok(json!(ports::dial(addresses)?)),
            Request::SendProgram => {
                return Ok(json!(attachment.insert(File::open(PROGRAM)?).metadata()?.len()));
            }
            Request::Stage { files, finishing } => self.stage(&files, finishing)?,
            Request::Offer { size } => self.programs.offer(size, input)?,
            Request::Check => self.check()?,
            Request::Listen { ports } => {
                self.listeners.clear();
                self.listeners = ports.into_iter().map(ports::listen).collect::<anyhow::Result<_>>()?;
            }
            Request::InstallLogins => self.plan(Portion::Logins)?.apply_credentials(TEXT)?,
            Request::Revoke => self.plan(Portion::Revocations)?.apply_credentials(TEXT)?,
            Request::Install => {
                self.install(None)?.refresh()?;
                Trial::keep()?;
            }
            Request::Reload(baseline) => self.install(Some(baseline))?.refresh()?,
            Request::Restart(baseline) => self.install(Some(baseline))?.restart()?,
            Request::Keep => Trial::keep()?,
            Request::Undo => self.undo()?,
            Request::Start => service::start().and_then(|()| restore::on_start())?,
            Request::Retire { ensemble, id } => retire(&ensemble, id)?,
            Request::Restore(request) => self.restore.on_request(request, input)?,
        }
        Ok(Value::Null)
    }

    fn stage(&mut self, files: &BTreeMap<String, String>, finishing: BTreeSet<String>) -> anyhow::Result<()> {
        drop(fs::remove_dir_all(staged_folder()));
        for (name, content) in files {
            let is_inside = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
            ensure!(is_inside, "{name:?} is not in the folder");
            files::write(&staged_folder().join(name), STANDARD.decode(content)?)?;
        }
        self.finishing = Some(finishing);
        Ok(())
    }

    /// Returns the plan for a portion of the staged folder. A first installation takes all of it at once.
    fn plan(&self, portion: Portion) -> anyhow::Result<InstallPlan> {
        let (mut plan, portions) = self.portions()?;
        if !plan.is_first() {
            plan.changes = portions.into_changes(portion);
        }
        Ok(plan)
    }

    fn portions(&self) -> anyhow::Result<(InstallPlan, Portions)> {
        let finishing = self.finishing.as_ref().context("no folder is staged")?;
        let plan = InstallPlan::new(&staged_folder(), None, OlderFolder::Refuse)?;
        let portions = Portions::of(plan.changes.clone(), &staged_folder(), finishing)?;
        Ok((plan, portions))
    }

    fn report(&self) -> anyhow::Result<MachineReport> {
        let (service, due, dir) = (Service::query()?, DueSteps::read()?, Path::new(CONFIG_DIR));
        let config = installed_config()?;
        let label = files::read_json::<MemberLabel>(&dir.join(LABEL)).ok();

        // Until its restart, a server stays on its old port.
        let mut admin_ports = BTreeSet::from_iter(admin_port(&config).parse().ok());
        if service.needs_restart(&due)? {
            admin_ports.extend(&due.admin_ports);
        }
        let init_limit_ms = init_limit(&config).0;
        let own_word = match &label {
            Some(label) if service.is_running() => own_word::ask(&label.member, &admin_ports, init_limit_ms)?,
            Some(_) | None => OwnWord::Silent,
        };

        Ok(MachineReport {
            time: UNIX_EPOCH.elapsed()?.as_secs(),
            service: service.state,
            is_installed: label.is_some(),
            has_data: MemberDirs::of(&config, Path::new("/")).has_data()?,
            program: self.programs.report(),
            pending: if self.finishing.is_some() {
                self.pending(&service, &due)?
            } else {
                PendingChanges::default()
            },
            trial: Trial::read()?.map(|trial| trial.report(&service)),
            restore: restore::read_record()?,
            has_backup: self.restore.has_backup(),
            own_word,
            init_limit_ms,
            admin_ports,
        })
    }

    fn pending(&self, service: &Service, due: &DueSteps) -> anyhow::Result<PendingChanges> {
        let (plan, portions) = self.portions()?;
        service.check_is_member(due)?;
        ensure!(!service.is_running() || !plan.needs_stop(), Service::FOREIGN);

        let mut pending = portions.describe(server_group()?);
        if plan.is_first() {
            pending =
                PendingChanges { settings: BTreeSet::from(["its folder".to_owned()]), ..Default::default() };
        } else if plan.lacks_identity()? {
            pending.settings.insert("the ids in its data directory".to_owned());
        }

        // A folder that was installed by hand, or an interrupted step, may have left these.
        let needs_restart = service.needs_restart(due)? || self.programs.is_process_outdated(service);
        let has_new_unit = due.has_new_unit || due.has_new_memory_limit || timer::is_due()?;
        if service.needs_reload(due) || has_new_unit || needs_restart {
            pending.settings.insert("what was installed earlier".to_owned());
        }

        pending.replaces_program = self.programs.successor().is_some();
        let changes_process = |step: &Step| matches!(step, Step::Restart | Step::LoadMemoryLimit);
        let has_cause =
            needs_restart || pending.replaces_program || steps_for(&plan.changes).iter().any(changes_process);
        pending.needs_restart = service.is_running() && has_cause;
        Ok(pending)
    }

    fn check(&self) -> anyhow::Result<()> {
        let (service, (plan, portions)) = (Service::query()?, self.portions()?);
        check_space(Path::new(CONFIG_DIR), CONFIG_BYTES_MIN)?;
        if plan.is_first() {
            [&plan.dirs.data, &plan.dirs.log]
                .into_iter()
                .try_for_each(|dir| check_space(dir, DATA_BYTES_MIN))?;
        }
        if !service.is_running() {
            return Ok(());
        }

        // With other new files, the settings may name one that is not there yet. They are then checked once they are.
        let changes = portions.into_changes(Portion::Settings);
        let config =
            changes.iter().find(|change| change.is_config()).context("the folder has no settings")?;
        if config.is_new() {
            let (path, [_, group, _]) = (Path::new(RUN_DIR).join(CONFIG), service.credentials()?);
            files::write_as(&path, config.result()?.as_bytes(), 0o640, Some(group.parse()?))?;
            let checked = service.check_files(&std::env::current_exe()?, Some(&path));
            files::remove(&path)?;
            checked
        } else {
            self.programs.successor().map_or(Ok(()), |program| service.check_files(program, None))
        }
    }

    /// Installs the program and the settings, for a running server as a trial against its `baseline`. Returns the service.
    fn install(&mut self, baseline: Option<Baseline>) -> anyhow::Result<Service> {
        let (service, plan) = (Service::query()?, self.plan(Portion::Settings)?);
        if let Some(baseline) = baseline {
            // A restart would start it.
            ensure!(service.state != ServiceState::Stopped, "the server has been stopped in the meantime");
            let paths = plan.replaced_files().into_iter().chain(self.programs.replaced_file());
            Trial::begin(baseline, &service, paths.collect())?;
        }
        self.programs.install()?;
        plan.apply(TEXT)?;
        timer::activate()?;
        Ok(service)
    }

    fn undo(&mut self) -> anyhow::Result<()> {
        let service = Service::query()?;
        ensure!(service.state != ServiceState::Stopped, "the server has been stopped in the meantime");
        let undone = Trial::read()?.map_or(Ok(()), |trial| trial.undo(&service));
        self.programs = Programs::find()?;
        undone.and_then(|()| timer::activate())
    }
}

/// Returns the installed `zoo.cfg`; an empty one before the first installation.
pub fn installed_config() -> anyhow::Result<ZooCfg> {
    Ok(files::read_config(&Path::new(CONFIG_DIR).join(CONFIG))?.unwrap_or_default())
}

fn staged_folder() -> PathBuf {
    Path::new(RUN_DIR).join("folder")
}

/// Stops the server of a removed member. The machine may have become something else since.
fn retire(ensemble: &str, id: u8) -> anyhow::Result<()> {
    let label = files::read_json::<MemberLabel>(&Path::new(CONFIG_DIR).join(LABEL)).ok();
    match label {
        Some(label) if label.ensemble.id == ensemble && label.member.id == id => {
            if label.ensemble.backup.is_some() {
                drop(systemctl(&["disable", "--now", timer::TIMER]));
            }
            systemctl(&["disable", "--now", "quorate"])
        }
        Some(_) | None => Ok(()),
    }
}
