//! `quorate snapshot restore --undo`.
//!
//! See also: the files (`storage::undo_restore`).

use anyhow::{bail, ensure};
use quorate_api::report::STANDBY_RESTORE;
use quorate_server::check::check_writable;
use quorate_storage::undo_restore::UndoRequest;
use quorate_tools::backup::undo_restore::RestoreUndo;
use quorate_tools::environment::Console as _;
use quorate_tools::peers::KnownPeers;
use serde_json::json;

use crate::commands::data_dirs::describe;
use crate::commands::stopped_server::{ServerKind, StoppedServer};
use crate::connection::ConnectionArgs;
use crate::connection::admin_target::peer_transport;
use crate::runtime::call;
use crate::terminal::activity::during;
use crate::terminal::confirm::ConfirmArgs;
use crate::terminal::transcript::Transcript;

/// Brings back the files `replaced-N.*` with the number `copy`, by default those of the last restore.
pub fn run(
    server: &StoppedServer,
    copy: Option<u32>,
    confirm: ConfirmArgs,
    connection: &ConnectionArgs,
    out: &Transcript,
) -> anyhow::Result<()> {
    let (layout, kind) = (&server.layout, server.kind());
    ensure!(kind != ServerKind::Standby, "not undone: {STANDBY_RESTORE}");
    ensure!(
        kind != ServerKind::Unknown,
        "not undone: this directory does not show whether its server has peers; use --config or --container"
    );
    for dir in [&layout.data_dir, &layout.log_dir] {
        check_writable(&dir.join("version-2"))?;
    }

    let request = UndoRequest { copy, has_peers: kind == ServerKind::Member };
    let undo = during("reading the old data", || RestoreUndo::prepare(layout, request))?;
    let (place, old, copy, kept_as) = (describe(layout), undo.to_string(), undo.copy, undo.kept_as);
    let lineage = undo.lineage.map(|id| id.to_string());
    if let Some(lineage) = &lineage {
        out.print(&format!("lineage: {lineage}, which must be the same on every member"))?;
    }

    // The server cannot start before an interrupted run is completed, whatever its peers do.
    if !undo.is_interrupted() {
        check_peers(server, connection, out)?;
        if confirm.is_interactive() {
            confirm.confirm(&format!("Replace all data in {place} with {old}?"))?;
            check_peers(server, connection, out)?;
        }
    }

    if confirm.dry_run {
        out.print(&format!("ready: {place} would get back {old}"))?;
    } else {
        during("bringing the old data back", || undo.apply())?;
        out.print(&format!("{place} got back {old}"))?;
        out.print(&format!(
            "kept: the data until now, as replaced-{kept_as}.*; --undo={kept_as} brings it back"
        ))?;
        if request.has_peers {
            out.print("undo the restore on every other voter before starting any; if that fails on one, start it only after the others serve")?;
        }
    }
    out.finish(json!({
        "undone": !confirm.dry_run, "dryRun": confirm.dry_run, "copy": copy, "keptAs": kept_as, "history": lineage,
    }))
}

fn check_peers(server: &StoppedServer, connection: &ConnectionArgs, out: &Transcript) -> anyhow::Result<()> {
    let mut known = KnownPeers::default();
    server.add_peers(&mut known);
    let peers = call(known.ask(&server.with_own_trust(peer_transport(connection)?), out))?;
    if let Some((id, address)) = peers.serving_member() {
        bail!(
            "not undone: server {id} serves at {address}. Stop every member first. If the others have their old data \
             already, just start this server: it gets the data from their leader"
        );
    }
    if let Some((id, address)) = peers.unlocked_server() {
        bail!("not undone: server {id} still runs at {address}; stop it first");
    }
    Ok(())
}
