//! The subcommands for Kubernetes: the kubectl plugin, and the operator's CustomResourceDefinition.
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

use super::output;
use quorate_operator::plugin::{self, PluginArgs};

/// Inserts the subcommand `kubectl` if the program was started as `kubectl-quorate`.
pub fn insert_plugin_subcommand(mut args: Vec<OsString>) -> Vec<OsString> {
    let name = args.first().and_then(|program| Path::new(program).file_stem());
    if name.is_some_and(|name| name == "kubectl-quorate") {
        args.insert(1, "kubectl".into());
    }
    args
}

/// Runs a command of the kubectl plugin.
pub fn run(args: PluginArgs) -> anyhow::Result<ExitCode> {
    plugin::run(args, &|text| Ok(output::print(text.as_bytes())?))
}

/// Prints the operator's CustomResourceDefinition.
pub fn print_definition() -> anyhow::Result<ExitCode> {
    output::print(quorate_operator::crds().as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_program_name_inserts_the_kubectl_subcommand() {
        let adopted = |program: &str| insert_plugin_subcommand(vec![program.into(), "status".into()]);
        assert_eq!(adopted("/usr/local/bin/kubectl-quorate")[1..], ["kubectl", "status"]);
        assert_eq!(adopted("quorate")[1..], ["status"]);
    }
}
