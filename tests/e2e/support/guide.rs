//! Runs the commands of a page of the manual through a shell, as its reader would.
//!
//! Invariants:
//! * the commands run as printed: the namespace and the program under test come from their environment;
//! * they change neither the checkout nor the cluster's kubeconfig.

use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context as _, ensure};
use quorate_local::temp_dir::TempDir;
use tokio::time::timeout;

use crate::scenarios::ROLLOUT_TIMEOUT;
use crate::support::cluster::{kubectl, run, tested_program};

/// A page of the manual, and a directory that stands in for the reader's clone.
pub struct Guide {
    text: String,
    folder: TempDir,
}

impl Guide {
    /// Reads the page at `path` in the repository. Its commands will have `namespace` as their default.
    pub async fn open(path: &str, namespace: &str) -> anyhow::Result<Guide> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"))?;

        let folder = TempDir::create()?;
        for name in ["charts", "manifests"] {
            symlink(root.join(name), folder.path().join(name))?;
        }
        symlink(std::fs::canonicalize(tested_program())?, folder.path().join("quorate"))?;

        let config = kubectl(namespace, &["config", "view", "--raw", "--flatten"]).await?;
        std::fs::write(folder.path().join("kubeconfig"), config)?;
        let guide = Guide { text, folder };
        guide.shell(&format!("kubectl config set-context --current --namespace={namespace}")).await?;
        Ok(guide)
    }

    /// Puts the program at `path` in the repository on the reader's `PATH`.
    pub fn add_program(&self, path: &str) -> anyhow::Result<()> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        let name = program.file_name().context("the path names no file")?;
        Ok(symlink(&program, self.folder.path().join(name))?)
    }

    /// Returns the whole page.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the headings of the sections, in order.
    pub fn headings(&self) -> Vec<&str> {
        self.sections().map(|(heading, _)| heading).collect()
    }

    /// Runs the `sh` blocks of a section in a new shell, and returns their stdout. The first failure ends the shell.
    pub async fn follow(&self, heading: &str) -> anyhow::Result<String> {
        let section = self.sections().filter(|(found, _)| *found == heading);
        let blocks = section.flat_map(|(_, body)| body.split("```sh\n").skip(1));
        let commands: String = blocks.filter_map(|rest| rest.split("```").next()).collect();
        ensure!(!commands.is_empty(), "the page has no commands under {heading:?}");
        self.shell(&commands).await.with_context(|| format!("the section {heading:?}"))
    }

    /// Returns the first `sh` block after a heading of any level.
    pub fn first_block(&self, heading: &str) -> anyhow::Result<&str> {
        let rest = self
            .text
            .split_once(&format!("# {heading}\n"))
            .and_then(|(_, rest)| rest.split("```sh\n").nth(1));
        rest.and_then(|rest| rest.split("```").next())
            .with_context(|| format!("the page has no commands under {heading:?}"))
    }

    fn sections(&self) -> impl Iterator<Item = (&str, &str)> {
        self.text.split("\n## ").skip(1).filter_map(|section| section.split_once('\n'))
    }

    /// Runs commands in a new shell, and returns their stdout.
    pub async fn shell(&self, commands: &str) -> anyhow::Result<String> {
        // A background job that outlived a failure would keep the shell's stderr open.
        let script = format!(
            "set -euo pipefail; cd {:?}\n\
             export KUBECONFIG=$PWD/kubeconfig PATH=$PWD:$PATH QUORATE_CONTEXT=none\n\
             trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{commands}",
            self.folder.path()
        );
        timeout(ROLLOUT_TIMEOUT, run("bash", &["-c", &script], "")).await?
    }
}
