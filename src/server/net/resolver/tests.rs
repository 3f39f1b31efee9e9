//! The resolver, on a DNS whose answers a test sets.

use std::sync::Condvar;
use std::sync::atomic::AtomicUsize;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reply {
    /// These addresses on loopback, by their last byte.
    At(&'static [u8]),
    NoSuchName,
    Failure,
    Hang,
}

/// A DNS that has one reply for all names.
pub struct FakeDns {
    reply: Mutex<Reply>,
    changed: Condvar,
    lookups: AtomicUsize,
}

impl FakeDns {
    pub fn start(reply: Reply) -> (Arc<FakeDns>, Resolver) {
        let dns = Arc::new(FakeDns { reply: Mutex::new(reply), changed: Condvar::new(), lookups: 0.into() });
        (Arc::clone(&dns), Resolver::new(move |_| dns.lookup()))
    }

    pub fn set(&self, reply: Reply) {
        *lock(&self.reply) = reply;
        self.changed.notify_all();
    }

    fn lookup(&self) -> io::Result<Vec<SocketAddr>> {
        self.lookups.fetch_add(1, Relaxed);
        let error = |text| Err(io::Error::other(format!("failed to lookup address information: {text}")));
        match *self.changed.wait_while(lock(&self.reply), |reply| *reply == Reply::Hang).unwrap() {
            Reply::At(hosts) => Ok(hosts.iter().map(|host| socket(*host, 0)).collect()),
            Reply::NoSuchName => error("Name or service not known"),
            Reply::Failure | Reply::Hang => error("Temporary failure in name resolution"),
        }
    }
}

fn socket(host: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, host], port))
}

fn at(host: &str, port: u16) -> Address {
    Address { host: host.to_owned(), port }
}

/// Returns the addresses of `zk1` after a complete lookup, so that a busy machine changes nothing.
async fn after_lookup(resolver: &Resolver) -> Result<Vec<SocketAddr>, String> {
    resolver.lookup(&at("zk1", 3888)).await;
    let found = resolver.resolve(&at("zk1", 2888)).await;
    resolver.lookup(&at("zk1", 3888)).await;
    found.map(|found| [found.preferred, found.spare].concat())
}

#[tokio::test]
async fn member_uses_the_last_answer_for_any_port_until_there_is_a_new_one() {
    let (dns, resolver) = FakeDns::start(Reply::At(&[1]));
    let resolver = resolver.for_peers();
    resolver.on_member();
    resolver.lookup(&at("zk1", 3888)).await;

    for (reply, code) in
        [(Reply::Failure, DnsFailureCode::ResolverFailed), (Reply::NoSuchName, DnsFailureCode::NoSuchName)]
    {
        dns.set(reply);
        assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(1, 2888)]));
        assert_eq!(resolver.failure("zk1").unwrap().code, code);
    }

    dns.set(Reply::At(&[2]));
    assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(2, 2888)]));
    assert_eq!(resolver.failure("zk1"), None);
}

#[tokio::test]
async fn guests_and_probes_use_no_address_after_no_such_name() {
    let of_guest: fn(Resolver) -> Resolver = |resolver| resolver.for_peers();
    let of_probes: fn(Resolver) -> Resolver = |resolver| {
        resolver.on_member();
        resolver
    };
    for handle in [of_guest, of_probes] {
        let (dns, resolver) = FakeDns::start(Reply::At(&[1]));
        let resolver = handle(resolver);
        after_lookup(&resolver).await.unwrap();
        dns.set(Reply::Failure);
        assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(1, 2888)]));

        dns.set(Reply::NoSuchName);
        let error = after_lookup(&resolver).await.unwrap_err();
        assert_eq!(error, "name does not resolve (Name or service not known)");
        dns.set(Reply::Failure);
        assert!(after_lookup(&resolver).await.is_err(), "a later outage revives no address");
    }
}

#[tokio::test]
async fn hanging_resolver_costs_one_wait_and_one_thread() {
    let (dns, resolver) = FakeDns::start(Reply::At(&[1]));
    resolver.lookup(&at("zk1", 3888)).await;
    dns.set(Reply::Hang);

    let (started, address) = (Instant::now(), at("zk1", 2888));
    let first = tokio::time::timeout(50 * LOOKUP_WAIT, resolver.resolve(&address)).await;
    assert_eq!(first.expect("the shorter timer fires first").unwrap().preferred, [socket(1, 2888)]);
    for _ in 0..10 {
        tokio::select! {
            biased;
            resolved = resolver.resolve(&address) => assert_eq!(resolved.unwrap().preferred, [socket(1, 2888)]),
            () = std::future::ready(()) => panic!("a later call waits for the same lookup again"),
        }
    }
    assert!(dns.lookups.load(Relaxed) <= 2);

    tokio::time::sleep_until((started + HANG_MIN + LOOKUP_WAIT).into()).await;
    assert_eq!(resolver.failure("zk1").unwrap().code, DnsFailureCode::ResolverFailed);
    dns.set(Reply::At(&[2]));
    assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(2, 2888)]));
}

#[tokio::test]
async fn address_of_a_connection_counts_only_without_an_answer_and_while_it_lasts() {
    let (dns, resolver) = FakeDns::start(Reply::At(&[1]));
    let peer = [at("zk1", 3888)];
    resolver.set_connection(&peer, Some(socket(9, 0).ip()));
    resolver.lookup(&peer[0]).await;
    assert_eq!(resolver.candidates(&peer[0]).unwrap().spare, []);

    dns.set(Reply::Failure);
    assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(1, 2888), socket(9, 2888)]));
    resolver.set_connection(&peer, None);
    assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(1, 2888)]));
}

/// Looks up each name with its reply. Returns the addresses of `zk1` while DNS fails afterwards.
async fn remembered_after(lookups: &[(&str, Reply)]) -> Vec<SocketAddr> {
    let (dns, resolver) = FakeDns::start(Reply::Failure);
    let resolver = resolver.for_peers();
    resolver.on_member();
    for (name, reply) in lookups {
        dns.set(*reply);
        resolver.lookup(&at(name, 3888)).await;
    }
    dns.set(Reply::Failure);
    after_lookup(&resolver).await.unwrap_or_default()
}

#[tokio::test]
async fn failing_name_loses_an_address_that_another_name_gets() {
    let (first, second) = (Reply::At(&[1]), Reply::At(&[2]));
    for failure in [Reply::NoSuchName, Reply::Failure] {
        assert_eq!(remembered_after(&[("zk1", first), ("zk1", failure), ("zk2", first)]).await, []);
        let moves_earlier = [("zk1", first), ("zk2", second), ("zk2", first), ("zk1", failure)];
        assert_eq!(remembered_after(&moves_earlier).await, []);
    }
}

#[tokio::test]
async fn names_of_one_machine_keep_its_address_while_dns_fails() {
    let (first, second) = (Reply::At(&[1]), Reply::At(&[2]));
    let after_outage = [("zk1", first), ("zk2", first), ("zk1", Reply::Failure), ("zk2", first)];
    assert_eq!(remembered_after(&after_outage).await, [socket(1, 2888)]);
    let after_move = [("zk1", second), ("zk2", second), ("zk2", first), ("zk1", first)];
    assert_eq!(remembered_after(&after_move).await, [socket(1, 2888)]);
}

#[tokio::test]
async fn full_table_keeps_the_names_that_have_resolved() {
    let (dns, resolver) = FakeDns::start(Reply::At(&[1]));
    after_lookup(&resolver).await.unwrap();
    dns.set(Reply::Failure);
    (0..NAMES_MAX + 9).for_each(|number| resolver.set_connection(&[at(&format!("n{number}"), 1)], None));
    assert_eq!(lock(&resolver.table.names).len(), NAMES_MAX);
    assert_eq!(after_lookup(&resolver).await, Ok(vec![socket(1, 2888)]));
}
