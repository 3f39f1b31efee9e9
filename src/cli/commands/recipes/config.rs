//! `quorate config` and `quorate watch`.

use std::ffi::OsString;
use std::process::ExitCode;

use quorate_recipes::{Config, Versioned};
use serde_json::{Value, json};

use super::context::{CommonArgs, Stop, help, printable, run_with_data, with_data};

const EXAMPLES: &str = "
  quorate config set /config/app < app.yaml
  quorate config get /config/app > app.yaml
  quorate config set /config/level debug --if-version 3
  quorate config watch /config/level";

/// Arguments of `quorate config`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help(EXAMPLES, "quorate config"))]
pub struct ConfigArgs {
    #[command(subcommand)]
    action: Action,
}

/// Arguments of `quorate watch`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help("quorate watch /config/level", "quorate watch"))]
pub struct WatchArgs {
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Print a value; with --json also its version.
    #[command(after_help = help(EXAMPLES, "config get"))]
    Get(CommonArgs),
    /// Write a value.
    #[command(after_help = help(EXAMPLES, "config set"))]
    Set {
        #[command(flatten)]
        common: CommonArgs,
        /// The value, or - for standard input [default: -].
        value: Option<OsString>,
        /// Only if the value has this version.
        #[arg(long, value_name = "N")]
        if_version: Option<i32>,
        /// Only if there is no value.
        #[arg(long, conflicts_with = "if_version")]
        if_missing: bool,
    },
    /// Print a value and each later one, in a line each. A missing value is an empty line.
    #[command(after_help = help(EXAMPLES, "config watch"))]
    Watch(CommonArgs),
}

/// Runs `quorate config`.
pub fn run(args: &ConfigArgs) -> ExitCode {
    match &args.action {
        Action::Get(common) => common.run(async |context| {
            let config = Config::bytes(&context.session, &context.path);
            let found = context.wait(config.get()).await?;
            let Versioned { value, version } =
                found.ok_or_else(|| Stop::No(format!("{} has no value", context.path)))?;
            context.print_data(&value, json!({"version": version}))?;
            Ok(0)
        }),
        Action::Set { common, value, if_version, if_missing } => {
            run_with_data(common, value.as_ref(), async |context, value| {
                let config = Config::bytes(&context.session, &context.path);

                // `--if-missing` is a compare-and-set that expects no version.
                if if_version.is_none() && !if_missing {
                    context.wait(config.set(&value)).await?;
                } else if !context.wait(config.compare_and_set(*if_version, &value)).await? {
                    let reason = if_version.map_or("has a value".to_owned(), |version| {
                        format!("does not have the version {version}")
                    });
                    return Err(Stop::No(format!("{} {reason}", context.path)).into());
                }
                Ok(0)
            })
        }
        Action::Watch(common) => watch(common),
    }
}

/// Runs `quorate watch`.
pub fn run_watch(args: &WatchArgs) -> ExitCode {
    watch(&args.common)
}

fn watch(common: &CommonArgs) -> ExitCode {
    common.run(async |context| {
        let changes = Config::bytes(&context.session, &context.path).changes();
        context.follow(changes, line_of).await
    })
}

fn line_of(found: Option<Versioned<Vec<u8>>>) -> (String, Value) {
    match found {
        Some(Versioned { value, version }) => {
            (printable(&value), with_data(json!({"version": version}), &value))
        }
        None => (String::new(), json!({"version": null})),
    }
}
