//! The subcommands for Kubernetes: the kubectl plugin, and the operator's CustomResourceDefinitions.
//!
//! In: arguments. Out: text on standard output.
//!
//! Invariants:
//! * a binary with the name `kubectl-quorate` is the kubectl plugin.
//!
//! See also: the commands of the plugin (`operator::plugin`).

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use crate::arguments::help_layout;
use crate::terminal::output;
use quorate_operator::plugin::{self, PluginArgs};

/// The name under which kubectl looks for the plugin.
const PLUGIN_FILE: &str = "kubectl-quorate";

/// The command line of the plugin.
#[derive(Debug, Parser)]
#[command(name = PLUGIN_FILE, bin_name = "kubectl quorate", version, about = "Manage the ensembles of a Kubernetes cluster")]
struct Plugin {
    #[command(flatten)]
    args: PluginArgs,
}

/// Parses the command line if the program was started as the plugin. Exits after a usage error.
pub fn plugin_args(words: &[OsString]) -> Option<PluginArgs> {
    let name = Path::new(words.first()?).file_stem()?;
    (name == PLUGIN_FILE).then(|| {
        let matches = help_layout::fit(Plugin::command()).get_matches_from(words);
        Plugin::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).args
    })
}

/// Runs a command of the kubectl plugin.
pub fn run(args: PluginArgs) -> anyhow::Result<ExitCode> {
    plugin::run(args, &|text| Ok(output::print(text.as_bytes())?))
}

/// Prints the operator's CustomResourceDefinitions.
pub fn print_definition() -> anyhow::Result<ExitCode> {
    output::print(quorate_operator::crds().as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_name_selects_the_plugin() {
        let is_plugin =
            |program: &str| plugin_args(&[program, "shell", "main"].map(OsString::from)).is_some();
        assert!(is_plugin("/usr/local/bin/kubectl-quorate") && !is_plugin("quorate"));
    }

    #[test]
    fn plugin_usage_shows_what_the_user_types() {
        let help = Plugin::try_parse_from([PLUGIN_FILE, "promote", "--help"]).unwrap_err().to_string();
        assert!(help.contains("Usage: kubectl quorate promote "), "{help}");
    }
}
