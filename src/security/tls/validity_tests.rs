//! Replacements of a certificate that are not yet valid, or have expired.

use std::time::SystemTime;

use rcgen::{CertificateParams, Issuer};

use super::tests::{DAY, Files, within};
use super::*;
use crate::authority::CertificateAuthority;
use crate::certificate::{is_renewal_of, parse_pem, validity};
use crate::successor_path;

/// An authority, and a key store of it that is valid from yesterday until tomorrow.
struct Stores {
    files: Files,
    authority: CertificateAuthority,
    settings: TlsSettings,
    now: i64,
}

impl Stores {
    fn new(name: &str) -> Stores {
        let (files, authority) = (Files::new(name), new_authority());
        let key_store = Some(files.write("server.pem", &issue(&authority, within(-DAY), within(DAY), 1)));
        let trust_store = Some(files.write("ca.pem", &authority.certificate()));
        let settings = TlsSettings { key_store, trust_store, ..TlsSettings::default() };
        Stores { files, authority, settings, now: now_seconds() }
    }

    /// Writes a key store that is valid between these seconds from now, and returns its validity.
    fn write(&self, name: &str, from: i64, until: i64) -> RangeInclusive<i64> {
        let text = issue(&self.authority, within(from), within(until), 1);
        // The old file stays, so that the new one gets another inode.
        drop(std::fs::rename(self.files.0.join(name), self.files.0.join(format!("old{from}"))));
        self.files.write(name, &text);
        validity(&parse_pem(&text).unwrap()[0]).unwrap()
    }

    fn load(&self) -> TlsContext {
        TlsContext::load(self.settings.clone()).unwrap()
    }
}

fn new_authority() -> CertificateAuthority {
    CertificateAuthority::new("a", within(1000 * DAY)).unwrap()
}

fn issue(authority: &CertificateAuthority, from: SystemTime, until: SystemTime, serial: u64) -> String {
    let pem = authority.to_pem();
    let issuer =
        Issuer::from_ca_cert_pem(&pem.certificate, rcgen::KeyPair::from_pem(&pem.key).unwrap()).unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, "server");
    (params.not_before, params.not_after) = (from.into(), until.into());
    (params.serial_number, params.use_authority_key_identifier_extension) = (Some(serial.into()), true);
    let key = rcgen::KeyPair::generate().unwrap();
    key.serialize_pem() + &params.signed_by(&key, &issuer).unwrap().pem()
}

#[test]
fn certificate_is_backdated_by_a_day_or_a_tenth_of_its_life() {
    for (life, expected) in [(730 * DAY, DAY), (10 * DAY + 600, DAY), (DAY, DAY / 10), (60, 300)] {
        let store = new_authority().issue_key_store("server", &[], within(life)).unwrap();
        let backdating = now_seconds() - validity(&parse_pem(&store).unwrap()[0]).unwrap().start();
        assert!(backdating.abs_diff(expected) < 60, "{life}: {backdating}");
    }
}

#[test]
fn backdated_certificate_renews_one_that_begins_later() {
    let authority = new_authority();
    let an_hour_ago = (now_seconds() - 3600).cast_unsigned() * 1_000_000_000;
    let of_0_6 = issue(&authority, within(-3600 - 300), within(730 * DAY - 3600), an_hour_ago);
    let renewed = authority.issue_key_store("server", &[], within(730 * DAY)).unwrap();
    let [of_0_6, renewed] = [of_0_6, renewed].map(|text| parse_pem(&text).unwrap().remove(0));
    assert!(is_renewal_of(&renewed, &of_0_6) && !is_renewal_of(&of_0_6, &renewed));
}

#[test]
fn replacement_that_is_not_yet_valid_is_taken_at_its_start() {
    for name in ["server.pem", "server.successor.pem"] {
        let stores = Stores::new(&format!("early-{name}"));
        let tls = stores.load();
        let old = tls.validity();

        let new = stores.write(name, 3600, 2 * DAY);
        for now in [stores.now, stores.now + 1, new.start() - 1] {
            tls.reload_at(now);
            assert_eq!((tls.validity(), tls.pending_until()), (old.clone(), Some(*new.start())), "{name}");
            assert_eq!(tls.problem(), None);
        }
        assert_eq!(tls.reload_at(*new.start()), ReloadResult::Reloaded);
        assert_eq!((tls.validity(), tls.pending_until()), (Some(new), None), "{name}");
    }
}

#[test]
fn expired_replacement_is_refused_unless_the_old_one_has_expired_too() {
    let stores = Stores::new("expired");
    let tls = stores.load();
    let old = tls.validity();
    stores.write("server.pem", -3 * DAY, -2 * DAY);
    tls.reload_if_changed();
    let ReloadResult::Rejected(problem) = tls.reload_if_changed() else { panic!("it stays expired") };
    assert!(problem.to_string().ends_with("has expired by this machine's clock"), "{problem}");
    assert_eq!(tls.validity(), old);
    assert_eq!(stores.load().succeed(&tls), Err(problem));

    let new = stores.write("server.pem", 3 * DAY, 4 * DAY);
    assert_eq!(tls.reload_at(stores.now + 2 * DAY), ReloadResult::Reloaded);
    assert_eq!(tls.validity(), Some(new));
}

#[test]
fn new_context_keeps_the_valid_certificate_of_its_predecessor() {
    let stores = Stores::new("sighup");
    let previous = stores.load();
    let new = stores.write("server.pem", 3600, 2 * DAY);

    let stricter = TlsSettings { client_names: HostnameVerification::On, ..stores.settings.clone() };
    let problem = TlsContext::load(stricter).unwrap().succeed(&previous).unwrap_err();
    assert!(problem.to_string().ends_with("is not yet valid by this machine's clock"), "{problem}");

    let tls = stores.load();
    assert_eq!((tls.succeed(&previous), tls.validity()), (Ok(()), previous.validity()));
    tls.reload_at(*new.start());
    assert_eq!(tls.validity(), Some(new));
}

#[test]
fn start_takes_a_successor_only_if_it_is_a_valid_renewal() {
    let stores = Stores::new("successor");
    let (old, name) = (stores.load().validity(), successor_path(Path::new("server.pem")));
    let name = name.to_str().unwrap();

    let early = stores.write(name, 3600, 2 * DAY);
    assert_eq!(
        (stores.load().validity(), stores.load().pending_until()),
        (old.clone(), Some(*early.start()))
    );
    let valid = stores.write(name, -60, 2 * DAY);
    assert_eq!(stores.load().validity(), Some(valid));

    // Another program has replaced the key store, and left the successor.
    stores.write(name, -2 * DAY, DAY / 2);
    assert_eq!(stores.load().validity(), old);
    stores.files.write(name, &issue(&new_authority(), within(-60), within(2 * DAY), 1));
    assert_eq!(stores.load().validity(), old);

    stores.files.write(name, "damaged");
    assert_eq!(stores.load().validity(), old);
    assert!(stores.load().problem().unwrap().to_string().contains(name));
}
