//! The links between servers in a run: packets, broken links, notifications.
//!
//! In: packets that a process sends, and links that it closes. Out: the packets at the other end, in order, or the end
//! of the link.
//!
//! Invariants:
//! * a packet that was sent before a link ended may arrive or not, one sent later never does;
//! * packets on a cut route are blocked until the cut ends or a server closes the link.
//!
//! See also: opening links (`dials`), delays and cuts (`network`), their causes (`nemesis`).

use bytes::BytesMut;
use quorate_base::{LinkId, ServerId};
use quorate_core::replica::Event;
use quorate_core::tree::TreeSnapshot;
use quorate_zab::Input;
use quorate_zab::codec::encoder;
use quorate_zab::packet::Packet;
use quorate_zab::vote::Notification;

use crate::faults::FaultKind;
use crate::invariants::ServerEvent;
use crate::network::{Item, Process, Side, Slot};
use crate::queue::Micros;
use crate::world::{SimEvent, World};

/// Time until a lost election connection is opened again.
const VOTE_RETRY: Micros = Micros::of_ms(40);
/// Age up to which a notification is sent on a new connection, as in a real server.
pub const VOTE_AGE_MAX: Micros = Micros::of_ms(2_500);

/// Size of the parts in which a snapshot arrives.
const SNAPSHOT_PART_BYTES: usize = 701;
/// Interval at which a real server reports that a long packet is still arriving.
const PROGRESS_INTERVAL: Micros = Micros::of_ms(100);
/// Delay of a packet that vanishes. It is longer than any run, but the end of the fault delivers the packet.
const VANISHED: Micros = Micros::of_s(100_000);

fn size_of(packet: &Packet) -> usize {
    let mut bytes = BytesMut::new();
    encoder::encode(packet, &mut bytes);
    bytes.len()
}

impl World {
    /// Sends a packet.
    pub fn send(&mut self, process: Process, link: LinkId, mut packet: Packet) {
        if let Packet::LeaderInfo { mark: Some(mark), .. } = &mut packet {
            mark.lineage.take_if(|_| self.setup.hides_lineage_ids);
            if self.setup.hides_dropped_zxids(process.slot) {
                mark.dropped = Default::default();
            }
        }
        self.put(process, link, Item::Packet(packet));
    }

    /// Sends a process's tree.
    pub fn send_snapshot(&mut self, process: Process, link: LinkId, image: &TreeSnapshot) {
        let mut body = Vec::new();
        let written = image.write_body(&mut body);
        let packet = Packet::Snap { zxid: image.zxid(), body: body.into() };
        self.syncs.count(&packet, None);
        self.invariants.check(&self.observed, process.slot, &ServerEvent::Sent(link, &packet));
        if written.is_ok() {
            return self.put(process, link, Item::Packet(packet));
        }

        // A real link ends before the end of a corrupt tree.
        let running = self.servers[process.slot.0].running.as_ref().expect("a stepping process runs");
        if let Some((number, _)) = running.links.get(&link).copied() {
            self.break_link(number);
        }
    }

    /// Closes a link. The other end sees it after everything that was sent.
    pub fn drop_link(&mut self, process: Process, link: LinkId) {
        self.put(process, link, Item::End);
        let running = self.servers[process.slot.0].running.as_mut().expect("a stepping process runs");
        if let Some((number, side)) = running.links.remove(&link) {
            self.close_end(number, side);
        }
    }

    fn put(&mut self, process: Process, link: LinkId, mut item: Item) {
        let running = self.servers[process.slot.0].running.as_ref().expect("a stepping process runs");
        let Some((number, side)) = running.links.get(&link).copied() else { return };

        // Every third link has single ACKs and commits, as with ZooKeeper at its other end.
        if let Item::Packet(
            Packet::LearnerInfo { mark: Some(mark), .. } | Packet::LeaderInfo { mark: Some(mark), .. },
        ) = &mut item
        {
            mark.accepts_ranges &= !number.is_multiple_of(3);
        }
        self.put_on(number, side, item);
    }

    /// Sends an item from one end of a link to the other.
    pub fn put_on(&mut self, number: usize, from: Side, mut item: Item) {
        let now = self.queue.now();
        let Some(link) = self.links[number].as_mut() else { return };
        let (sender, receiver) = (link.end(from).process.slot, link.end(from.other()).process.slot);
        let due = self.network.arrival(now, sender, receiver);
        // A busy server reads several packets at once.
        let due = Micros(due.0.next_multiple_of(self.setup.read_interval.0));
        let (route, end) = (*self.network.route(sender, receiver), *link.end(from.other()));
        let pipe = link.pipe_to(from.other());
        let mut due = due.max(pipe.last + route.interval);

        // A leader uses no extension with a learner that has sent none.
        if let Item::Packet(Packet::LearnerInfo { mark, .. }) = &mut item
            && [sender, receiver].iter().any(|slot| self.servers[slot.0].looks_like_zookeeper)
        {
            *mark = None;
        }

        if let (Item::Packet(packet), Some(bytes_max)) = (&item, route.burst_bytes_max) {
            let burst_bytes = pipe.add_to_burst(now, size_of(packet));
            if burst_bytes > bytes_max {
                due = now + VANISHED;
            }
        }
        if let (Item::Packet(packet), Some(speed)) = (&item, route.bytes_per_second) {
            let first_byte = due;
            due = due + Micros(size_of(packet) as u64 * 1_000_000 / speed);
            for at in (first_byte.0..due.0).step_by(PROGRESS_INTERVAL.0 as usize).skip(1) {
                let progress = Box::new(Event::Zab(Input::Progress(end.link)));
                self.queue.at(Micros(at), SimEvent::Deliver(end.process, progress));
            }
        }

        let at = pipe.send(due, item);
        self.queue.at(at, SimEvent::Arrive(number, from.other()));
    }

    /// Delivers the next packet at one end of a link, if it is due and not blocked.
    pub fn on_arrive(&mut self, number: usize, side: Side) {
        let now = self.queue.now();
        let Some(link) = self.links[number].as_mut() else { return };
        let (sender, receiver) = (link.end(side.other()).process.slot, link.end(side).process.slot);
        if !self.network.is_open(sender, receiver) || self.network.is_firewalled(link, side) {
            return; // `flush_links` delivers it once the route is open
        }

        let end = *link.end(side);
        let pipe = link.pipe_to(side);
        if pipe.stalled_until > now {
            let until = pipe.stalled_until;
            self.queue.at(until, SimEvent::Arrive(number, side));
            return;
        }

        let Some((_, item)) = pipe.items.pop_front_if(|(at, _)| *at <= now) else { return };
        if let Some(liar) = self.liar_at(receiver) {
            return self.deliver_to_liar(liar, number, item);
        }

        if !end.open || !self.is_current(end.process) {
            if !self.servers[receiver.0].is_powered_off && matches!(item, Item::Packet(_)) {
                self.put_on(number, side, Item::End); // the machine does not know this link
            }
            return;
        }
        let Item::Packet(first) = item else { return self.end_link(number, side) };

        // Like a real server, the receiver reads all packets that have arrived in one batch.
        let link = self.links[number].as_mut().expect("a packet has arrived on it");
        let mut packets = vec![first];
        while let Some((_, Item::Packet(packet))) =
            link.pipe_to(side).items.pop_front_if(|(at, item)| *at <= now && matches!(item, Item::Packet(_)))
        {
            packets.push(packet);
        }

        for packet in &packets {
            self.invariants.check(&self.observed, receiver, &ServerEvent::Received(end.link, packet));
            if matches!(packet, Packet::NewLeader { .. }) && self.breaks_in_sync > 0 {
                self.breaks_in_sync -= 1;
                self.counts.add(FaultKind::BreakInSync);
                let span = Micros(self.rng.below(self.setup.sync_max.0));
                self.queue.after(span, SimEvent::Break(number));
            }
        }

        // A snapshot arrives in parts, which end anywhere in its records.
        if let Some(Packet::Snap { body, .. }) = packets.first_mut() {
            while body.len() > SNAPSHOT_PART_BYTES {
                let part = Packet::SnapPart(body.split_to(SNAPSHOT_PART_BYTES));
                self.step(end.process, Event::Packets(end.link, vec![part]));
            }
        }

        self.step(end.process, Event::Packets(end.link, packets));
    }

    /// Closes one end of a link, and notifies its process.
    pub fn end_link(&mut self, number: usize, side: Side) {
        let Some(link) = self.links[number].as_mut() else { return };
        let end = *link.end(side);
        self.close_end(number, side);
        if !end.open || !self.is_current(end.process) {
            return;
        }
        let running = self.servers[end.process.slot.0].running.as_mut().expect("a current process runs");
        running.links.remove(&end.link);
        self.step(end.process, Event::Zab(Input::LinkDown(end.link)));
    }

    /// Closes one end of a link.
    pub fn close_end(&mut self, number: usize, side: Side) {
        let Some(link) = self.links[number].as_mut() else { return };
        link.end(side).open = false;
        if link.is_dead() {
            self.links[number] = None;
        }
    }

    /// Breaks a link: packets in flight are lost, and both ends see it, each at its own time.
    pub fn break_link(&mut self, number: usize) {
        for side in [Side::Dialer, Side::Acceptor] {
            let Some(link) = self.links[number].as_mut() else { return };
            let pipe = link.pipe_to(side);
            let kept = self.rng.below(pipe.items.len() as u64 + 1) as usize;
            pipe.items.truncate(kept);
            self.put_on(number, side.other(), Item::End);
        }
    }

    /// Ends the links of a process: at once if the machine keeps running, and silently if it lost power.
    pub fn close_links(&mut self, links: Vec<(usize, Side)>, is_notified: bool) {
        for (number, side) in links {
            if is_notified {
                self.put_on(number, side, Item::End);
            }
            if let Some(link) = self.links[number].as_mut() {
                link.end(side).open = false;
            }
        }
    }

    /// Ends all faults of the network, and delivers what slow routes have held up.
    pub fn open_all(&mut self) {
        self.network.heal();
        for link in self.links.iter_mut().flatten() {
            [Side::Dialer, Side::Acceptor]
                .into_iter()
                .for_each(|side| link.pipe_to(side).expedite(self.queue.now()));
        }
        self.flush_links();
    }

    /// Delivers everything that a cut or a stall has blocked.
    pub fn flush_links(&mut self) {
        self.connect_peers_soon();
        for number in 0..self.links.len() {
            for side in [Side::Dialer, Side::Acceptor] {
                let Some(link) = self.links[number].as_mut() else { continue };
                for _ in 0..link.pipe_to(side).items.len() {
                    self.queue.after(Micros(100), SimEvent::Arrive(number, side));
                }
            }
        }
    }

    /// Sends a notification. The newest replaces one that has not left yet.
    pub fn vote(&mut self, process: Process, to: ServerId, notification: Notification) {
        let Some(slot) = self.resolve(process.slot, to) else { return };
        if slot == process.slot {
            let event = Event::Zab(Input::Vote(to, notification));
            self.queue.after(Micros(1), SimEvent::Deliver(process, Box::new(event)));
            return;
        }

        // Another server with that id may have opened a connection, which carries notifications in both directions.
        for caller in (0..self.servers.len()).map(Slot).filter(|caller| *caller != slot) {
            if self.servers[caller.0].id == to && self.has_address_of(caller, process.slot) {
                self.queue_vote(process.slot, caller, notification.clone());
            }
        }
        self.queue_vote(process.slot, slot, notification);
    }

    fn queue_vote(&mut self, from: Slot, to: Slot, mut notification: Notification) {
        if [from, to].iter().any(|slot| self.servers[slot.0].looks_like_zookeeper) {
            (notification.history, notification.report) = (None, None);
        }

        let votes = self.network.votes(from, to);
        (votes.queued, votes.queued_at) = (Some(notification), self.queue.now());
        if !votes.leaving {
            votes.leaving = true;
            self.queue.after(Micros(50), SimEvent::VoteLeaves(from, to));
        }
    }

    /// Lets a notification leave, if a connection can be opened.
    pub fn on_vote_leaves(&mut self, from: Slot, to: Slot) {
        let now = self.queue.now();
        let open = self.can_connect(from, to) && !self.network.route(from, to).drops_votes;
        let Some(sender) = self.process(from) else {
            *self.network.votes(from, to) = Default::default();
            return;
        };
        let Some(receiver) = self.process(to).filter(|_| open) else {
            self.network.votes(from, to).leaving = false;
            return self.resend_vote(from, to);
        };

        let due = self.network.arrival(now, from, to);
        let votes = self.network.votes(from, to);
        votes.leaving = false;
        let Some(notification) = votes.queued.take() else { return };
        votes.last = Some(notification.clone());
        let at = due.max(votes.last_arrival);
        votes.last_arrival = at;
        self.queue.at(at, SimEvent::VoteArrives(sender, receiver, Box::new(notification)));
    }

    /// Delivers a notification. If its connection broke, the last one is sent again.
    pub fn on_vote_arrives(&mut self, from: Process, to: Process, notification: Notification) {
        if !self.is_current(from) {
            return;
        }
        if self.is_current(to) && self.network.is_open(from.slot, to.slot) {
            let id = self.servers[from.slot.0].id;
            self.step(to, Event::Zab(Input::Vote(id, notification)));
            return;
        }
        self.resend_vote(from.slot, to.slot);
    }

    /// After the start of a server, every other server sends its last notification to it again.
    pub fn reconnect_votes(&mut self, slot: Slot) {
        for other in (0..self.servers.len()).map(Slot).filter(|other| *other != slot) {
            *self.network.votes(slot, other) = Default::default();
            self.resend_vote(other, slot);
        }
    }

    fn resend_vote(&mut self, from: Slot, to: Slot) {
        let votes = self.network.votes(from, to);
        if votes.queued_at + VOTE_AGE_MAX < self.queue.now() {
            (votes.queued, votes.last) = (None, None);
        } else if votes.queued.is_none() {
            votes.queued = votes.last.clone();
        }
        if votes.queued.is_some() && !votes.leaving {
            votes.leaving = true;
            self.queue.after(VOTE_RETRY, SimEvent::VoteLeaves(from, to));
        }
    }

    /// Returns whether packets pass in both directions, which a connection needs.
    pub fn can_connect(&self, one: Slot, other: Slot) -> bool {
        self.network.is_open(one, other) && self.network.is_open(other, one)
    }
}
