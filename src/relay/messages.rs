//! The inputs and outputs of a [`Connection`](crate::Connection). Frames come without their lengths.

use bytes::Bytes;

use quorate_base::Millis;
use quorate_proto::{ConnectRequest, ConnectResponse};

/// A connection to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// The link that carries the application's requests.
    Current,
    /// The link that is being prepared to replace it.
    Next,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A frame of the application.
    Request(Bytes),
    /// A member has replied to [`Output::Dial`], and the relay has logged in there. That connection is now [`Link::Next`].
    Opened(ConnectResponse),
    /// The search for [`Output::Dial`] has ended without a member.
    NoMember,
    /// A reply or a watch event of a member.
    Reply(Link, Bytes),
    /// A link has ended.
    Ended(Link),
    /// The connection's deadline has passed.
    Tick,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Close [`Link::Next`], if there is one, and send this request to one member after the other until one replies.
    Dial(ConnectRequest),
    Send(Link, Bytes),
    /// Close [`Link::Current`], if there is one, and use [`Link::Next`] in its place.
    Switch,
    /// Send a frame to the application.
    Reply(Bytes),
    /// The text of the membership, for [`Members`](crate::Members).
    Membership(String),
    /// A move has ended after this time.
    Moved(Millis),
    /// Close both links, and the application's connection after the frames so far. No output follows.
    Close(CloseReason),
}

/// Why the relay closes an application's connection. The text is for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    #[error("the member has closed the connection")]
    LinkEnded,
    #[error("the application has closed its session")]
    SessionClosed,
    #[error("no member accepts the connection")]
    NoMember,
    #[error("the session has expired, or is local to its member")]
    SessionRefused,
    #[error("the member is about to stop")]
    MemberStopping,
    #[error("an invalid or unexpected frame has arrived")]
    UnexpectedFrame,

    #[error("the move takes more than a quarter of the session timeout")]
    MoveTimeout,
    #[error("the application has been silent for two thirds of its session timeout")]
    ApplicationSilent,
    #[error("too many watch events have arrived during the move")]
    TooManyEvents,
    #[error("the next member grants another session timeout")]
    OtherTimeout,
    #[error("the next member is read-only")]
    ReadOnly,
    #[error("the next server is no member, or does not run Quorate")]
    OlderMember,
    #[error("the next member has refused a credential or the watches")]
    RestoreRefused,

    #[error("the application has used an unknown operation")]
    UnknownOp,
    #[error("the application has asked for the extensions of ClickHouse Keeper")]
    KeeperDialect,
    #[error("the application is logging in, or has logged in as another user")]
    OtherLogin,
    #[error("the application has too many watches or credentials")]
    TooMuchState,
    #[error("it is unknown which watches the application has")]
    UnknownWatches,
}
