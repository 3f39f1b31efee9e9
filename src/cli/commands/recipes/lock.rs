//! `quorate lock` and `quorate elect`.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

use quorate_recipes::{Contender, Election, ForeignLock, Guard, Lock};
use serde_json::{Value, json};

use super::child::UserCommand;
use super::context::{CommonArgs, Context, Stop, help, own_name, printable, warn};

/// A shorter wait is not worth a notice.
const NOTICE_DELAY: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "
  quorate lock /locks/deploy -- ./deploy.sh          the fencing token is in $QUORATE_TOKEN
  quorate lock /locks/report --timeout 0 -- ./report.sh
  quorate lock /locks/restarts --permits 2 -- systemctl restart app
  quorate lock /locks/deploy --show
  quorate elect /services/mailer --name mail1:25 -- ./mailer
  quorate elect /services/mailer --show
  quorate elect /services/mailer --watch --json";

/// Arguments of `quorate lock`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help(EXAMPLES, "quorate lock"))]
pub struct LockArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Share the lock with other holders that have this option.
    #[arg(long, conflicts_with = "permits")]
    shared: bool,
    /// Act as Curator's write lock [default: as its mutex].
    #[arg(long, conflicts_with_all = ["permits", "shared", "show"])]
    write: bool,
    /// Allow this number of holders. All of them must give the same number.
    #[arg(long, value_name = "N")]
    permits: Option<NonZeroUsize>,
    /// The name under which others see this process [default: HOST:PID].
    #[arg(long)]
    name: Option<String>,
    /// Print the holders and the waiters in their order.
    #[arg(long, conflicts_with_all = ["command", "name", "shared"])]
    show: bool,
    /// The command to run while the lock is held.
    #[arg(last = true, required_unless_present = "show")]
    command: Vec<OsString>,
}

/// Arguments of `quorate elect`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = help(EXAMPLES, "quorate elect"))]
pub struct ElectArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// The name under which others see this candidate, such as its address [default: HOST:PID].
    #[arg(long)]
    name: Option<String>,
    /// Print the leader, and the other candidates in their order.
    #[arg(long, conflicts_with_all = ["command", "name", "watch"])]
    show: bool,
    /// Print the leader, and then each new one.
    #[arg(long, conflicts_with_all = ["command", "name"])]
    watch: bool,
    /// The command to run while this candidate leads.
    #[arg(last = true, required_unless_present_any = ["show", "watch"])]
    command: Vec<OsString>,
}

/// Runs `quorate lock`.
pub fn run_lock(args: &LockArgs) -> ExitCode {
    args.common.run(async |context| {
        let (session, path) = (&context.session, &context.path);
        let lock = match args.permits {
            Some(permits) => Lock::semaphore(session, path, permits),
            None if args.shared => Lock::read(session, path),
            None if args.write => Lock::write(session, path),
            None => Lock::new(session, path),
        };
        let lock = lock.with_name(&args.name.clone().unwrap_or_else(own_name));

        if args.show {
            let contenders = context.wait(lock.contenders()).await?;
            return show(context, &contenders, "holder");
        }
        run_command(context, &args.common, &lock, &args.command).await
    })
}

/// Runs `quorate elect`.
pub fn run_elect(args: &ElectArgs) -> ExitCode {
    args.common.run(async |context| {
        let election = Election::new(&context.session, &context.path);
        if args.show {
            let candidates = context.wait(election.candidates()).await?;
            return show(context, &candidates, "leader");
        }
        if args.watch {
            let none = || ("no leader".to_owned(), json!({"role": "leader", "name": null}));
            let line =
                |leader: Option<Contender>| leader.map_or_else(none, |leader| line_of(&leader, "leader"));
            return context.follow(election.observe(), line).await;
        }

        let lock = election.lock().with_name(&args.name.clone().unwrap_or_else(own_name));
        run_command(context, &args.common, &lock, &args.command).await
    })
}

/// Acquires a lock and runs a command. Closing the session releases the lock.
async fn run_command(
    context: &mut Context,
    args: &CommonArgs,
    lock: &Lock,
    words: &[OsString],
) -> anyhow::Result<u8> {
    context.hint_chroot();
    let unaware = context.wait(async { Ok(lock.unaware_contender().await.unwrap_or_default()) }).await?;
    if let Some(recipe) = unaware {
        warn_of_unaware(&args.path, recipe);
    }

    let guard = match args.is_immediate() {
        true => context.wait(lock.try_acquire()).await?.ok_or_else(|| Stop::TimedOut(args.path.clone()))?,
        false => context.wait(acquire_with_notice(lock, &args.path, context.session.id())).await?,
    };

    // Only holders keep looking, so that a release still wakes one waiter.
    let keep_looking = async {
        if unaware.is_none()
            && let Ok(recipe) = lock.wait_for_unaware_contender().await
        {
            warn_of_unaware(&args.path, recipe);
        }
        std::future::pending().await
    };
    tokio::select! {
        status = UserCommand::guarded(words, &guard).run(context) => status,
        never = keep_looking => never,
    }
}

/// Acquires a lock, and tells a user at a terminal once who holds it.
async fn acquire_with_notice(lock: &Lock, path: &str, session: i64) -> quorate_recipes::Result<Guard> {
    let notify = async {
        while std::io::stderr().is_terminal() {
            tokio::time::sleep(NOTICE_DELAY).await;
            let Ok(contenders) = lock.contenders().await else { break };
            if let Some(blockers) = describe_blockers(&contenders, session) {
                warn(format_args!("waiting for {path}, held by {blockers}"));
                break;
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        guard = lock.acquire() => guard,
        never = notify => never,
    }
}

/// Names the first holder, and counts the others before `session`; `None` if it need not wait.
fn describe_blockers(contenders: &[Contender], session: i64) -> Option<String> {
    let own = contenders.iter().position(|contender| contender.session == session && !contender.is_holder)?;
    let holder = contenders[..own].iter().find(|contender| contender.is_holder)?;
    let name = if holder.name.is_empty() { "a client".to_owned() } else { printable(holder.name.as_bytes()) };
    let others = if own > 1 { format!("; {} more ahead of you", own - 1) } else { String::new() };
    Some(format!("{name} (session {:#x}){others}", holder.session))
}

fn warn_of_unaware(path: &str, recipe: ForeignLock) {
    let (name, remedy) = match recipe {
        ForeignLock::CuratorMutex => ("Curator's mutex", "use `quorate lock` without --shared and --write"),
        ForeignLock::CuratorReadWrite => {
            ("Curator's read-write lock", "use `quorate lock` with --write or --shared")
        }
        ForeignLock::CuratorLatch => ("Curator's LeaderLatch", "use `quorate elect`"),
        ForeignLock::Kazoo => {
            ("kazoo's lock", r#"it needs extra_lock_patterns=["-lock-", "-latch-", "__READ__", "__WRIT__"]"#)
        }
    };
    warn(format_args!("warning: {name} also uses {path}, and may hold it at the same time; {remedy}"));
}

fn show(context: &Context, contenders: &[Contender], holder: &str) -> anyhow::Result<u8> {
    if contenders.is_empty() {
        return Err(Stop::No(format!("{} has no {holder}", context.path)).into());
    }
    contenders.iter().try_for_each(|contender| context.print(line_of(contender, holder)))?;
    Ok(0)
}

fn line_of(contender: &Contender, holder: &str) -> (String, Value) {
    let Contender { name, session, token, is_shared, .. } = contender;
    let role = match (contender.is_holder, contender.is_possible_holder) {
        (true, _) => holder.to_owned(),
        (false, true) => format!("possible-{holder}"),
        (false, false) => "waiter".to_owned(),
    };
    let session = format!("{session:#x}");
    let shared = if *is_shared { ", shared" } else { "" };
    let text = format!("{role} {} (session {session}, token {token}{shared})", printable(name.as_bytes()));
    // As text, since many readers of JSON round numbers above 2^53.
    (
        text,
        json!({"role": role, "name": name, "session": session, "token": token.to_string(), "shared": is_shared}),
    )
}
