//! The members that the console has seen, so that it keeps working when the named servers stop.
//!
//! Invariants:
//! * an address is remembered only once a member has replied there, and is forgotten with that member.

use std::cell::RefCell;

use quorate_base::Address;
use quorate_tools::status::overview::EnsembleOverview;

use crate::connection::Endpoint;

pub struct KnownMembers {
    named: Endpoint,
    seen: RefCell<Vec<Address>>,
}

impl KnownMembers {
    pub fn new(named: Endpoint) -> KnownMembers {
        KnownMembers { named, seen: RefCell::default() }
    }

    /// Returns the ensemble as the user has named it.
    pub fn named(&self) -> &Endpoint {
        &self.named
    }

    /// Returns the ensemble with the named servers first, and then the other members.
    pub fn endpoint(&self) -> Endpoint {
        let (mut endpoint, seen) = (self.named.clone(), self.seen.borrow());

        // The addresses behind forwarded ports are those of another network.
        if endpoint.forwarded.is_none() {
            let others = seen.iter().filter(|address| !self.named.servers.addresses.contains(address));
            endpoint.servers.addresses.extend(others.cloned());
        }
        endpoint
    }

    /// Returns whether any server has replied so far. Until then, the named ones may be only a part of the ensemble.
    pub fn has_seen_any(&self) -> bool {
        !self.seen.borrow().is_empty()
    }

    pub fn update(&self, overview: &EnsembleOverview) {
        let mut seen = self.seen.borrow_mut();
        let members = overview.rows.iter().filter(|row| {
            let is_member = overview.ensemble.is_none() || row.id.is_some() && row.id == row.answer.info.id;
            is_member && (row.answer.has_replied() || seen.contains(&row.answer.address))
        });
        *seen = members.map(|row| row.answer.address.clone()).collect();
    }
}
