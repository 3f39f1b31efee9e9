//! Leader election between the replicas of the operator by the lease `quorate-operator`.
//!
//! Invariants:
//! * this operator stops, by its own clock, before another one takes over by its clock;
//! * every call has its own timeout, which ends before the lease does;
//! * the lease is read again before every disruption.
//!
//! See also: the tasks of the active operator (`controller`).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{Api, PostParams};
use tokio::time::{Instant, sleep, timeout};

/// Name of the lease.
const NAME: &str = "quorate-operator";

/// The times in production.
pub const TIMES: Times = Times {
    duration: Duration::from_secs(15),
    renew: Duration::from_secs(4),
    deadline: Duration::from_secs(10),
    call: Duration::from_secs(3),
};

/// The times of a lease.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Time without a renewal after which another operator takes over.
    pub duration: Duration,
    /// Interval of the holder's renewals. Standbys check twice as often.
    pub renew: Duration,
    /// Time without a renewal after which the holder stops. Shorter than `duration`, so that it stops before others take over.
    pub deadline: Duration,
    /// Timeout of one call: short, so that several renewals are tried before `deadline`.
    pub call: Duration,
}

/// The lease as seen by this operator.
pub struct OperatorLease {
    namespace: String,
    holder: String,
    times: Times,
    /// Time at which the last successful renewal was sent; `None` without the lease.
    renewed: Mutex<Option<Instant>>,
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
}

/// Returns the name of the active operator. The error explains why there is none.
pub async fn holder(client: &Client, namespace: &str) -> Result<String, String> {
    let lease = read(client, namespace).await;
    holder_of(lease.map_err(|error| format!("cannot read the lease {namespace}/{NAME}: {error}"))?, namespace)
}

/// Reads the lease of the operator in this namespace.
pub async fn read(client: &Client, namespace: &str) -> kube::Result<Option<Lease>> {
    Api::<Lease>::namespaced(client.clone(), namespace).get_opt(NAME).await
}

/// The same as [`holder`], for a lease that was read already.
pub fn holder_of(lease: Option<Lease>, namespace: &str) -> Result<String, String> {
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

impl OperatorLease {
    /// Creates the state of an operator that does not hold the lease. `holder` is the operator's name.
    pub fn new(namespace: String, holder: String, times: Times) -> OperatorLease {
        OperatorLease { namespace, holder, times, renewed: Mutex::new(None) }
    }

    /// Reports whether this operator is active: its last renewal is younger than the deadline. The clock decides, so that a
    /// process that was frozen does not continue after another operator has taken over.
    pub fn holds(&self) -> bool {
        self.time_left().is_some_and(|left| !left.is_zero())
    }

    /// Reads the lease again. Fails unless this operator holds it.
    pub async fn verify(&self, client: &Client) -> Result<(), NotHeld> {
        let lease = timeout(self.times.call, self.api(client).get(NAME)).await;
        let lease = lease.map_err(|_| NotHeld)?.map_err(|_| NotHeld)?;
        let holder = lease.spec.and_then(|spec| spec.holder_identity);
        if holder.as_ref() == Some(&self.holder) && self.holds() { Ok(()) } else { Err(NotHeld) }
    }

    /// Waits until this operator has acquired the lease.
    pub async fn acquire(&self, client: &Client) {
        // The lease of another holder has expired once its version stayed the same for the whole duration, by this clock. The
        // time in the lease is not used, since clocks differ.
        let mut last_version: Option<(Option<String>, Instant)> = None;

        loop {
            let begun = Instant::now();
            match timeout(self.times.call, self.try_take(client, &mut last_version)).await {
                Ok(Ok(true)) => return self.set_renewed(Some(begun)),
                Ok(Ok(false)) => {}
                Ok(Err(error)) => tracing::warn!(%error, "cannot acquire the lease; retrying"),
                Err(_) => {
                    tracing::warn!(limit = ?self.times.call, "cannot acquire the lease: no reply; retrying")
                }
            }
            sleep(self.times.renew / 2).await;
        }
    }

    /// Renews the lease until the renewals fail for too long, or another operator has taken it.
    pub async fn renew_until_lost(&self, client: &Client) -> Loss {
        let mut pause = self.times.renew;
        let loss = loop {
            // The sleep ends at the deadline at the latest, so that the loss is reported on time.
            sleep(pause.min(self.time_left().unwrap_or_default())).await;
            let left = self.time_left().unwrap_or_default();
            if left.is_zero() {
                break Loss::Expired(self.times.deadline);
            }

            // The deadline counts from before the call, since others count from the write, which comes later.
            let begun = Instant::now();
            // After a failure the next attempt comes sooner, so that several fit before the deadline.
            pause = self.times.renew / 4;
            match timeout(self.times.call.min(left), self.renew(client)).await {
                Ok(Ok(None)) => {
                    self.set_renewed(Some(begun));
                    pause = self.times.renew;
                }
                Ok(Ok(Some(loss))) => break loss,
                Ok(Err(error)) => tracing::warn!(%error, "cannot renew the lease; retrying"),
                Err(_) => tracing::warn!("cannot renew the lease: no reply; retrying"),
            }
        };

        self.set_renewed(None);
        loss
    }

    /// Releases the lease, so that another operator takes over without waiting for its end.
    pub async fn release(&self, client: &Client) {
        self.set_renewed(None);
        match timeout(self.times.call, self.give_back(client)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::info!(%error, "cannot release the lease; leaving it to expire"),
            Err(_) => tracing::info!("cannot release the lease: no reply; leaving it to expire"),
        }
    }

    async fn give_back(&self, client: &Client) -> Result<(), kube::Error> {
        let api = self.api(client);
        let mut lease = api.get(NAME).await?;
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_ref() == Some(&self.holder) {
            spec.holder_identity = None;
            api.replace(NAME, &PostParams::default(), &lease).await?;
        }
        Ok(())
    }

    fn set_renewed(&self, at: Option<Instant>) {
        *self.renewed.lock().unwrap_or_else(PoisonError::into_inner) = at;
    }

    /// Returns the time until the deadline; `None` without the lease.
    fn time_left(&self) -> Option<Duration> {
        let renewed = *self.renewed.lock().unwrap_or_else(PoisonError::into_inner);
        renewed.map(|at| self.times.deadline.saturating_sub(at.elapsed()))
    }

    /// Creates or takes over the lease. Returns whether this operator holds it now. `last_version` is the version of the lease
    /// that was seen last, with the time at which it was first seen.
    async fn try_take(
        &self,
        client: &Client,
        last_version: &mut Option<(Option<String>, Instant)>,
    ) -> Result<bool, kube::Error> {
        let api = self.api(client);

        // If two operators create the lease at once, the API server accepts only one.
        let Some(lease) = api.get_opt(NAME).await? else {
            return match api.create(&PostParams::default(), &self.lease(None)).await {
                Ok(_) => Ok(true),
                Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(false),
                Err(error) => Err(error),
            };
        };

        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone()).unwrap_or_default();
        let version = lease.metadata.resource_version.clone();
        // After a restart in the same pod the lease still has this operator's name.
        let is_free = holder.is_empty() || holder == self.holder;
        let is_over = match last_version {
            Some((earlier, since)) if *earlier == version => since.elapsed() > self.times.duration,
            Some(_) | None => {
                *last_version = Some((version, Instant::now()));
                false
            }
        };

        // The write carries the version that was read, so only one of several standbys succeeds.
        if is_free || is_over { self.write(&api, lease).await } else { Ok(false) }
    }

    /// Renews the lease, or returns the reason for its loss. A conflict is an error: the next attempt reads the new holder.
    async fn renew(&self, client: &Client) -> Result<Option<Loss>, kube::Error> {
        let api = self.api(client);
        let Some(lease) = api.get_opt(NAME).await? else { return Ok(Some(Loss::Deleted)) };
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone()).unwrap_or_default();
        if holder != self.holder {
            return Ok(Some(Loss::Taken(holder)));
        }
        api.replace(NAME, &PostParams::default(), &self.lease(Some(lease))).await?;
        Ok(None)
    }

    /// Takes over the lease. Returns `false` if it has changed since `old` was read.
    async fn write(&self, api: &Api<Lease>, old: Lease) -> Result<bool, kube::Error> {
        match api.replace(NAME, &PostParams::default(), &self.lease(Some(old))).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(false),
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
