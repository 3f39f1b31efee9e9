//! `quorate sidecar`: a process beside an application, which connects to it over loopback.
//!
//! In: [`SidecarArgs`]. Out: the settings of a relay or a guest, and its exit code.
//!
//! Invariants:
//! * a guest's copy of the data is only in memory; the directory may be emptied while the sidecar is stopped.
//!
//! See also: the relay (`server::relay`), the guest (`server`).

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;

use quorate_base::Address;
use quorate_base::settings::keys;
use quorate_server::relay::{self, RelaySettings};
use quorate_server::{self as server, ServerArgs};

/// Arguments of `quorate sidecar`.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
#[command(group(clap::ArgGroup::new("form").required(true)))]
pub struct SidecarArgs {
    /// An application's bundle from quorate setup, or a tenant's Secret: pass requests on with its TLS and login.
    #[arg(long, value_name = "DIR", group = "form", conflicts_with_all = ["data", "wait", "settings"])]
    pub bundle: Option<PathBuf>,
    /// Client addresses of the ensemble, tls://HOST:PORT for ports with TLS: serve reads from a copy of all data.
    #[arg(long, value_name = "HOST:PORT,…", group = "form")]
    pub ensemble: Option<String>,
    /// Print a patch that adds this sidecar to a Deployment, StatefulSet or DaemonSet of Kubernetes, and exit.
    #[cfg(feature = "operator")]
    #[arg(long, conflicts_with = "bundle")]
    pub print_pod_patch: bool,
    /// Address at which the application connects to the sidecar.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:2181")]
    pub listen: String,
    /// Directory for a few small files [default: $XDG_DATA_HOME/quorate/sidecar, else ~/.local/share/quorate/sidecar].
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Port of the probes /startupz, /readyz and /livez; with --ensemble, /startupz fails until the copy is in sync.
    #[arg(long, value_name = "PORT", default_value_t = 2180)]
    pub probe_port: u16,
    /// With --bundle: a second port for /metrics, which the probe port serves as well.
    #[arg(long, value_name = "PORT", conflicts_with = "ensemble")]
    pub metrics_port: Option<u16>,
    /// Time after which /startupz succeeds even without that; the ensemble serves the application until the sidecar
    /// is in sync.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = crate::arguments::time::parse_duration)]
    pub wait: Duration,
    /// Additional server settings, which override the options above.
    #[arg(value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
}

/// Runs a sidecar until a stop signal.
pub fn run(args: &SidecarArgs) -> anyhow::Result<ExitCode> {
    let listen = Address::parse(&args.listen).map_err(anyhow::Error::msg).context("--listen")?;
    if let Some(bundle) = args.bundle.clone() {
        let (probe_port, metrics_port) = (args.probe_port, args.metrics_port);
        return Ok(relay::run(&RelaySettings { bundle, listen, probe_port, metrics_port }));
    }

    let ensemble = args.ensemble.clone().expect("one of the two forms is required");
    #[cfg(feature = "operator")]
    if args.print_pod_patch {
        let patch = quorate_operator::inject::patch(&ensemble, listen.port).map_err(anyhow::Error::msg)?;
        crate::terminal::output::print(patch.as_bytes())?;
        return Ok(ExitCode::SUCCESS);
    }

    let data = super::data_dirs::given_or_default(args.data.as_deref(), "sidecar")?;
    let own = [
        (keys::GUEST_OF, ensemble),
        (keys::GUEST_WAIT_IN_MS, args.wait.as_millis().to_string()),
        (keys::CLIENT_PORT, listen.port.to_string()),
        (keys::CLIENT_PORT_ADDRESS, listen.host),
        (keys::DATA_DIR, data.display().to_string()),
        (keys::TICK_TIME, "2000".to_owned()),
        (keys::ADMIN_SERVER_PORT, args.probe_port.to_string()),
        (keys::MAX_CLIENT_CNXNS, "0".to_owned()),
        // The ensemble has the data, so no file need be durable.
        (keys::FORCE_SYNC, "no".to_owned()),
        (keys::FOUR_LETTER_WORDS, "srvr,mntr,ruok,isro".to_owned()),
    ];

    let own = own.into_iter().map(|(key, value)| format!("{key}={value}"));
    let settings = own.chain(args.settings.iter().cloned()).collect();
    Ok(server::run(&ServerArgs { settings, ..ServerArgs::default() }))
}
