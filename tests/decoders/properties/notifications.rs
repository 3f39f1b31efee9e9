//! The byte stream of the election port: the initial message of a peer, then notifications.

use bytes::BytesMut;
use quorate_zab::vote::{InitialMessage, Notification, take_frame};

pub fn check_input(input: &[u8]) {
    let mut stream = BytesMut::from(input);
    let Ok(Some(hello)) = InitialMessage::decode(&mut stream) else { return };

    // The message grows when a host with a colon gets brackets, and addresses beyond the size limit are left out.
    let bytes: usize = hello.addresses.iter().map(|address| address.to_string().len() + 1).sum();
    if (1..=2048).contains(&bytes) {
        let mut again = BytesMut::from(&InitialMessage::encode(hello.id, &hello.addresses)[..]);
        assert_eq!(InitialMessage::decode(&mut again), Ok(Some(hello)));
    }
    while let Ok(Some(frame)) = take_frame(&mut stream) {
        let Ok(notification) = Notification::decode(frame) else { continue };

        // Notifications are only written in the newest format.
        let newest = Notification { version: 2, ..notification };
        let mut again = BytesMut::new();
        newest.encode(&mut again);
        let frame = take_frame(&mut again).expect("it was written").expect("whole");
        assert!(again.is_empty());
        assert_eq!(Notification::decode(frame), Ok(newest));
    }
}
