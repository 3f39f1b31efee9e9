//! Runs the commands of a page of the manual through a shell, as its reader would.
//!
//! Invariants:
//! * the commands run as printed: the namespace and the program under test come from their environment;
//! * they change neither the checkout nor the cluster's kubeconfig.

use std::ops::Range;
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
        for name in ["quorate", "kubectl-quorate"] {
            symlink(std::fs::canonicalize(tested_program())?, folder.path().join(name))?;
        }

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

    /// Saves a file in the reader's directory.
    pub fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        Ok(std::fs::write(self.folder.path().join(name), text)?)
    }

    /// Puts a value of the reader's own in the place of the page's example.
    pub fn replace(&mut self, example: &str, own: &str) {
        self.text = self.text.replace(example, own);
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
        let commands = self.blocks(heading, "sh").concat();
        ensure!(!commands.is_empty(), "the page has no commands under {heading:?}");
        self.shell(&commands).await.with_context(|| format!("the section {heading:?}"))
    }

    /// Runs these `console` blocks of a section, counted from 0, and returns all that they print. Each command must print the
    /// words that the page shows for it, apart from those with digits or slashes, which vary.
    pub async fn follow_as_shown(&self, heading: &str, blocks: Range<usize>) -> anyhow::Result<String> {
        let mut printed = String::new();
        for index in blocks {
            for step in format!("\n{}", self.block(heading, "console", index)?).split("\n$ ").skip(1) {
                let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
                let output = self.shell(&format!("{command} 2>&1")).await?;
                let mut words = shown.split_whitespace().filter(|word| word.chars().all(char::is_alphabetic));
                ensure!(
                    words.all(|word| output.contains(word)),
                    "{command} prints\n{output}instead of\n{shown}"
                );
                printed += &output;
            }
        }
        Ok(printed)
    }

    /// Returns a section's code block in a language, counted from 0.
    pub fn block(&self, heading: &str, language: &str, index: usize) -> anyhow::Result<&str> {
        let block = self.blocks(heading, language).get(index).copied();
        block.with_context(|| format!("the section {heading:?} has no {language} block {index}"))
    }

    fn blocks(&self, heading: &str, language: &str) -> Vec<&str> {
        let fence = format!("```{language}\n");
        let section = self.sections().filter(|(found, _)| *found == heading);
        let starts = section.flat_map(|(_, body)| body.split(&fence).skip(1));
        starts.filter_map(|rest| rest.split("```").next()).collect()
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
