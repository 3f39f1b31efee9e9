//! `quorate bench lock`: how often a lock changes hands.

use std::process::ExitCode;
use std::time::Duration;

use quorate_recipes::Lock;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::commands::recipes::ServerArgs;
use crate::terminal::output::{say, with_commas};

/// Arguments of `quorate bench lock`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate bench lock --waiters 500 --server zk1:2181")]
#[command(mut_args = super::accept_units)]
pub struct LockArgs {
    /// Number of clients that wait while one holds the lock. Each has a session of its own.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    waiters: u16,
    /// Duration of the measurement, such as 30s or 2m. A warm-up of the same length comes before it.
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    duration: u64,
    #[command(flatten)]
    server: ServerArgs,
}

/// Runs `quorate bench lock`. Each client releases the lock as soon as it has it, and requests it again.
pub async fn run(args: &LockArgs) -> anyhow::Result<ExitCode> {
    let (endpoint, mut sessions) = (args.server.connection.resolve()?, Vec::new());
    crate::connection::note_chroot(&endpoint.servers);

    // One session more than `--waiters`, for the holder.
    for _ in 0..=args.waiters {
        sessions.push(args.server.open_session(&endpoint).await?);
    }

    // The first `--duration` is the warm-up. Only the hand-overs in the second one count.
    let (path, duration) =
        (format!("/quorate-bench-lock-{:x}", sessions[0].id()), Duration::from_secs(args.duration));
    let measured = Instant::now() + duration..Instant::now() + 2 * duration;
    let mut clients = JoinSet::new();
    for session in sessions {
        let (lock, measured) = (Lock::new(&session, &path), measured.clone());
        clients.spawn(async move {
            let mut count = 0;
            while Instant::now() < measured.end {
                drop(lock.acquire().await?);
                count += u64::from(measured.contains(&Instant::now()));
            }
            drop(lock);
            session.close().await;
            anyhow::Ok(count)
        });
    }

    let rate = clients.join_all().await.into_iter().sum::<anyhow::Result<u64>>()? / args.duration;
    if args.server.json {
        say!("{}", serde_json::json!({"waiters": args.waiters, "handOversPerSecond": rate}))?;
    } else {
        say!("{} hand-overs a second with {} waiters", with_commas(rate), args.waiters)?;
    }
    Ok(ExitCode::SUCCESS)
}
