//! Leader election between the replicas of the operator by the lease `quorate-operator`.
//!
//! Invariants:
//! * this operator stops, by its own clock, before another one takes over by its clock;
//! * every call has its own timeout, which ends before the lease does;
//! * renewals have their own thread and connection, so that no reconcile delays them;
//! * the lease is read again before every disruption.
//!
//! See also: the tasks of the active operator (`controller`).

use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use kube::{Client, Config};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::kube_clients::KubeClients;

/// Name of the lease.
const NAME: &str = "quorate-operator";

/// The times in production. A holder outlasts calls of 4 s, since two of them fit before the deadline.
pub const TIMES: Times = Times {
    duration: Duration::from_secs(15),
    renew: Duration::from_secs(2),
    deadline: Duration::from_secs(10),
    call: Duration::from_secs(5),
};

/// The times of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Time without a renewal after which another operator takes over.
    pub duration: Duration,
    /// Interval of the holder's renewals, and of the standbys' checks.
    pub renew: Duration,
    /// Time without a renewal after which the holder stops. Shorter than `duration`, so that it stops before others take over.
    pub deadline: Duration,
    /// Timeout of one call: short enough for a second attempt before `deadline`.
    pub call: Duration,
}

/// The lease as seen by this operator.
pub struct OperatorLease {
    namespace: String,
    holder: String,
    times: Times,
    /// `None` without the lease.
    renewed: Mutex<Option<Renewal>>,
}

/// The last successful write of the lease.
struct Renewal {
    /// When it was sent. The deadline counts from then, since others count from its arrival, which comes later.
    sent: Instant,
    /// The result, whose version lets the next renewal do without a read.
    lease: Lease,
}

/// The failure of one call to the API server.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("no reply within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Kube(#[from] kube::Error),
}

/// The error of an operator without the lease.
#[derive(Debug, thiserror::Error)]
#[error("the lease is not held")]
pub struct NotHeld;

/// Reason for the loss of the lease.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Loss {
    /// Another operator took it.
    #[error("operator {0:?} holds the lease")]
    Taken(String),
    /// The lease was deleted, so that another operator may create a new one.
    #[error("the lease was deleted")]
    Deleted,
    /// The renewals failed, so that another operator takes over soon.
    #[error("the lease could not be renewed for {0:?}")]
    Expired(Duration),
    #[error("cannot renew the lease: {0}")]
    NoRenewals(String),
}

/// Returns the name of the active operator. The error explains why there is none.
pub async fn holder(client: &Client, namespace: &str) -> Result<String, String> {
    let lease = read(client, namespace).await;
    let lease = lease.map_err(|error| format!("cannot read the lease {namespace}/{NAME}: {error}"))?;
    let spec = lease.and_then(|lease| lease.spec).unwrap_or_default();
    let holder = spec.holder_identity.filter(|holder| !holder.is_empty());
    let holder = holder.ok_or_else(|| format!("the lease {namespace}/{NAME} has no holder"))?;

    let renewed = spec.renew_time.map(|time| time.0).unwrap_or_default();
    // Twice the duration, since the holder's clock may differ from this one.
    if Timestamp::now().duration_since(renewed).unsigned_abs() > TIMES.duration * 2 {
        return Err(format!("{holder} has not renewed its lease since {renewed}"));
    }
    Ok(holder)
}

/// Reads the lease of the operator in this namespace.
pub async fn read(client: &Client, namespace: &str) -> kube::Result<Option<Lease>> {
    Api::<Lease>::namespaced(client.clone(), namespace).get_opt(NAME).await
}

/// Returns the holder of a lease; empty without one.
fn holder_name(lease: &Lease) -> &str {
    lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}

impl OperatorLease {
    /// Creates the state of an operator that does not hold the lease. `holder` is the operator's name.
    pub fn new(namespace: String, holder: String, times: Times) -> OperatorLease {
        OperatorLease { namespace, holder, times, renewed: Mutex::new(None) }
    }

    /// Reports whether this operator is active: its last renewal is younger than the deadline. The clock decides, so that a
    /// process that was frozen does not continue after another operator has taken over.
    pub fn holds(&self) -> bool {
        self.renewal().as_ref().is_some_and(|renewal| renewal.sent.elapsed() < self.times.deadline)
    }

    /// Reads the lease again. Fails unless this operator holds it.
    pub async fn verify(&self, client: &Client) -> Result<(), NotHeld> {
        let lease = self.call(self.api(client).get(NAME)).await.map_err(|_| NotHeld)?;
        let holder = lease.spec.and_then(|spec| spec.holder_identity);
        if holder.as_ref() == Some(&self.holder) && self.holds() { Ok(()) } else { Err(NotHeld) }
    }

    /// Waits until this operator has acquired the lease.
    pub async fn acquire(&self, client: &Client) {
        // The lease of another holder has expired once its version stayed the same for the whole duration, by this clock. The
        // time in the lease is not used, since clocks differ.
        let mut last_version: Option<(Option<String>, Instant)> = None;

        loop {
            match self.try_take(client, &mut last_version).await {
                Ok(()) if self.holds() => return,
                Ok(()) => {}
                Err(error) => tracing::warn!(%error, "cannot acquire the lease; retrying"),
            }
            sleep(self.times.renew).await;
        }
    }

    /// Renews the lease on a thread and a connection of its own. Returns `None` once `stop` has ended the renewals.
    pub fn spawn_renewals(
        self: Arc<Self>,
        config: Config,
        stop: CancellationToken,
    ) -> impl Future<Output = Option<Loss>> {
        let thread = spawn_blocking(move || -> Result<Option<Loss>, Box<dyn Error + Send + Sync>> {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                let client = KubeClients::new(&config)?.calls;
                Ok(stop.run_until_cancelled(self.renew_until_lost(&client)).await)
            })
        });
        async {
            let ended = thread.await.unwrap_or_else(|panic| Err(panic.into()));
            ended.unwrap_or_else(|error| Some(Loss::NoRenewals(error.to_string())))
        }
    }

    /// Renews the lease until the renewals fail for too long, or another operator has taken it.
    async fn renew_until_lost(&self, client: &Client) -> Loss {
        let api = self.api(client);
        let loss = loop {
            let Some((sent, lease)) = self.renewal().as_ref().map(|it| (it.sent, it.lease.clone())) else {
                break Loss::Expired(self.times.deadline);
            };
            let attempts = async {
                sleep_until(sent + self.times.renew).await;
                loop {
                    match self.renew(&api, lease.clone()).await {
                        Ok(outcome) => return outcome,
                        Err(error) => tracing::warn!(%error, "cannot renew the lease; retrying"),
                    }
                    sleep(self.times.renew / 4).await;
                }
            };

            // The deadline comes first, so that a process that was frozen writes nothing more.
            tokio::select! {
                biased;
                () = sleep_until(sent + self.times.deadline) => break Loss::Expired(self.times.deadline),
                outcome = attempts => if let Some(loss) = outcome { break loss },
            }
        };

        *self.renewal() = None;
        loss
    }

    /// Releases the lease, so that another operator takes over without waiting for its end.
    pub async fn release(&self, client: &Client) {
        *self.renewal() = None;
        if let Err(error) = self.give_back(client).await {
            tracing::info!(%error, "cannot release the lease; leaving it to expire");
        }
    }

    async fn give_back(&self, client: &Client) -> Result<(), CallError> {
        let api = self.api(client);
        let mut lease = self.call(api.get(NAME)).await?;
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_ref() == Some(&self.holder) {
            spec.holder_identity = None;
            self.call(api.replace(NAME, &PostParams::default(), &lease)).await?;
        }
        Ok(())
    }

    fn renewal(&self) -> MutexGuard<'_, Option<Renewal>> {
        self.renewed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn call<T>(&self, call: impl Future<Output = kube::Result<T>>) -> Result<T, CallError> {
        Ok(timeout(self.times.call, call).await.map_err(|_| CallError::Timeout(self.times.call))??)
    }

    /// Creates the lease, or takes it over if it is free or has expired. `last_version` is the version of the lease that was
    /// seen last, with the time at which it was first seen.
    async fn try_take(
        &self,
        client: &Client,
        last_version: &mut Option<(Option<String>, Instant)>,
    ) -> Result<(), CallError> {
        let api = self.api(client);
        let lease = self.call(api.get_opt(NAME)).await?;
        // The holder of a lease that was deleted may not have noticed yet, so that counts as one more version.
        if lease.is_none() && last_version.is_none() {
            return self.write(&api, None).await.map(drop);
        }

        let version = lease.as_ref().and_then(|lease| lease.metadata.resource_version.clone());
        // After a restart in the same pod the lease still has this operator's name.
        let is_free = lease.as_ref().is_some_and(|lease| ["", &self.holder].contains(&holder_name(lease)));
        let is_over = match last_version {
            Some((earlier, since)) if *earlier == version => since.elapsed() > self.times.duration,
            Some(_) | None => {
                *last_version = Some((version, Instant::now()));
                false
            }
        };

        if is_free || is_over {
            self.write(&api, lease).await?;
        }
        Ok(())
    }

    /// Renews the lease, or returns the reason for its loss. `known` is the result of the last successful write.
    async fn renew(&self, api: &Api<Lease>, known: Lease) -> Result<Option<Loss>, CallError> {
        if self.write(api, Some(known)).await? {
            return Ok(None);
        }

        // The lease has changed, if only by an earlier attempt whose reply was lost.
        let Some(lease) = self.call(api.get_opt(NAME)).await? else { return Ok(Some(Loss::Deleted)) };
        if holder_name(&lease) != self.holder {
            return Ok(Some(Loss::Taken(holder_name(&lease).to_owned())));
        }
        self.write(api, Some(lease)).await.map(|_| None)
    }

    /// Makes this operator the holder, unless the lease is no longer `old`: of several writers, only one succeeds. Returns
    /// whether this one has.
    async fn write(&self, api: &Api<Lease>, old: Option<Lease>) -> Result<bool, CallError> {
        let (sent, is_new, params) = (Instant::now(), old.is_none(), PostParams::default());
        let lease = self.lease(old);
        let written = match is_new {
            true => self.call(api.create(&params, &lease)).await,
            false => self.call(api.replace(NAME, &params, &lease)).await,
        };

        match written {
            Ok(lease) => {
                *self.renewal() = Some(Renewal { sent, lease });
                Ok(true)
            }
            Err(CallError::Kube(kube::Error::Api(status)))
                if status.is_conflict() || status.is_already_exists() || !is_new && status.is_not_found() =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn lease(&self, old: Option<Lease>) -> Lease {
        let now = Some(MicroTime(Timestamp::now()));
        let spec = old.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let is_mine = spec.holder_identity.as_ref() == Some(&self.holder);
        let metadata = old.map_or_else(
            || ObjectMeta { name: Some(NAME.to_owned()), ..ObjectMeta::default() },
            |lease| lease.metadata,
        );

        Lease {
            metadata,
            spec: Some(LeaseSpec {
                holder_identity: Some(self.holder.clone()),
                acquire_time: if is_mine { spec.acquire_time } else { now.clone() },
                lease_transitions: Some(spec.lease_transitions.unwrap_or(0) + i32::from(!is_mine)),
                renew_time: now,
                lease_duration_seconds: i32::try_from(self.times.duration.as_secs()).ok(),
                ..LeaseSpec::default()
            }),
        }
    }

    fn api(&self, client: &Client) -> Api<Lease> {
        Api::namespaced(client.clone(), &self.namespace)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tests::mock::{Fault, Mock};
    use crate::wait::{TIMEOUT, until_async};

    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/n/leases/quorate-operator";
    const QUICK: Times = Times {
        duration: Duration::from_millis(800),
        renew: Duration::from_millis(20),
        deadline: Duration::from_millis(400),
        call: Duration::from_millis(100),
    };

    async fn holder(mock: &Mock, times: Times) -> OperatorLease {
        let lease = OperatorLease::new("n".to_owned(), "one".to_owned(), times);
        lease.acquire(&mock.client()).await;
        lease
    }

    #[tokio::test]
    async fn operator_stops_once_another_has_its_lease() {
        let mock = Mock::start().await;
        let lease = holder(&mock, Times { deadline: TIMEOUT, call: TIMEOUT, ..QUICK }).await;
        assert!(lease.holds());
        mock.put(LEASE, json!({"spec": {"holderIdentity": "two"}}));
        let loss = timeout(TIMEOUT, lease.renew_until_lost(&mock.client()))
            .await
            .expect("the next renewal finds it");
        assert_eq!(loss, Loss::Taken("two".to_owned()));
        assert!(!lease.holds());
    }

    #[tokio::test]
    async fn operator_stops_before_another_takes_over_while_the_api_server_hangs() {
        let mock = Mock::start().await;
        let lease = holder(&mock, QUICK).await;
        mock.plant("*", "leases", Fault::Hang);
        let client = mock.client();
        let loss = timeout(TIMEOUT, lease.renew_until_lost(&client)).await.expect("the calls have deadlines");
        assert_eq!(loss, Loss::Expired(QUICK.deadline));
        assert!(lease.verify(&client).await.is_err());
        mock.heal();
        let standby = OperatorLease::new("n".to_owned(), "two".to_owned(), QUICK);
        timeout(TIMEOUT, standby.acquire(&client)).await.expect("the lease is over");
    }

    #[tokio::test]
    async fn deleted_lease_is_lost_but_an_edited_one_is_not() {
        let mock = Mock::start().await;
        let lease = holder(&mock, Times { deadline: TIMEOUT, call: TIMEOUT, ..QUICK }).await;
        mock.put(LEASE, json!({"spec": {"holderIdentity": "one"}}));
        let delete = async {
            let is_renewed = async || mock.object(LEASE).unwrap()["spec"]["renewTime"].is_string();
            until_async("the edited lease is renewed", is_renewed).await;
            mock.remove(LEASE);
        };
        let client = mock.client();
        assert_eq!(tokio::join!(lease.renew_until_lost(&client), delete).0, Loss::Deleted);
        assert_eq!(mock.object(LEASE), None);
    }

    #[tokio::test]
    async fn standby_leaves_the_holder_of_a_deleted_lease_the_time_to_stop() {
        let mock = Mock::start().await;
        mock.put(LEASE, json!({"spec": {"holderIdentity": "one"}}));
        let times = Times { deadline: TIMEOUT, call: TIMEOUT, ..QUICK };
        let (standby, client) = (OperatorLease::new("n".to_owned(), "two".to_owned(), times), mock.client());
        let mut last_version = None;
        standby.try_take(&client, &mut last_version).await.unwrap();

        mock.remove(LEASE);
        let deleted = Instant::now();
        until_async("the standby takes over", async || {
            standby.try_take(&client, &mut last_version).await.unwrap();
            standby.holds()
        })
        .await;
        assert!(deleted.elapsed() > times.duration);
    }

    #[tokio::test]
    async fn renewals_go_on_while_the_runtime_of_the_reconciles_is_blocked() {
        let server =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let mock = server.spawn(Mock::start()).await.unwrap();
        let lease = Arc::new(holder(&mock, Times { deadline: TIMEOUT, call: TIMEOUT, ..QUICK }).await);
        mock.take_requests();
        let stop = CancellationToken::new();
        let renewals = lease.spawn_renewals(mock.config(), stop.clone());

        // This wait blocks the only thread of the test's runtime.
        let mut verbs = Vec::new();
        crate::wait::until("the lease is renewed three times", || {
            verbs.extend(mock.take_requests().into_iter().map(|request| request.verb));
            verbs.len() >= 3
        });
        assert!(verbs.iter().all(|verb| verb == "update"), "a renewal is one call: {verbs:?}");

        stop.cancel();
        assert_eq!(renewals.await, None);
        server.shutdown_background();
    }

    #[tokio::test]
    async fn holder_outlasts_a_slow_api_server_and_stops_before_a_takeover() {
        // Only the long tier has the minute that the times of production take.
        if crate::tier::pick(true, false) {
            return;
        }
        let mock = Mock::start().await;
        mock.plant("*", "leases", Fault::Delay(Duration::from_secs(4)));
        let ([one, two], client) = (
            ["one", "two"].map(|name| OperatorLease::new("n".to_owned(), name.to_owned(), TIMES)),
            mock.client(),
        );

        let both_are_active = until_async("both are active", async || one.holds() && two.holds());
        let story = async {
            one.acquire(&client).await;
            let both = async {
                tokio::select! {
                    loss = one.renew_until_lost(&client) => panic!("{loss}"),
                    () = two.acquire(&client) => panic!("the standby has taken a live lease"),
                }
            };
            assert!(timeout(TIMES.duration * 2, both).await.is_err() && one.holds());

            // The holder is cut off or frozen, with a renewal under way.
            timeout(TIMES.duration * 3, two.acquire(&client)).await.expect("the lease is over");
        };
        tokio::select! {
            () = story => {}
            () = both_are_active => panic!("two operators are active"),
        }
    }

    #[tokio::test]
    async fn standby_takes_over_although_its_first_call_hangs() {
        let mock = Mock::start().await;
        mock.plant("*", "leases", Fault::Hang);
        let lease =
            OperatorLease::new("n".to_owned(), "one".to_owned(), Times { deadline: TIMEOUT, ..QUICK });
        let client = mock.client();
        assert!(timeout(QUICK.call * 2, lease.acquire(&client)).await.is_err());
        let healed = async {
            let mut calls = 0;
            until_async("the call is repeated", async || {
                calls += mock.take_requests().len();
                calls >= 2
            })
            .await;
            mock.heal();
            std::future::pending::<()>().await
        };
        tokio::select! {
            () = lease.acquire(&client) => {}
            () = healed => {}
        }
        assert!(lease.holds());
    }
}
