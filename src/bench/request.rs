//! The bytes of the requests of a load.
//!
//! Invariants:
//! * a frame is a copy of a template with the xid and the numbers in its paths replaced, without an allocation per
//!   request.
//!
//! See also: the choice of the next request (`worker`).

use bytes::{Bytes, BytesMut};

use super::mix::Operation;
use quorate_base::wire::Writer;
use quorate_client::handshake::framed;
use quorate_proto::{Acl, CreateMode, CreateRequest, Op};

/// Number of digits in a path, as in ZooKeeper's sequential nodes.
const DIGITS: usize = 10;
/// Offset of the xid in a frame, after the length.
const XID_AT: usize = 4;
/// `-1` in a request: any version, or the end of a multi.
const ANY: i32 = -1;
/// The create flag for ephemeral nodes.
const EPHEMERAL: i32 = 1;
/// The mode of a persistent watch.
const PERSISTENT: i32 = 0;

/// A request frame with placeholders for the xid and the numbers in its paths.
#[derive(Clone, Debug)]
pub struct Template {
    frame: Bytes,
    /// Offset of each number's digits.
    numbers_at: Vec<usize>,
}

/// The parent nodes of a load.
#[derive(Clone, Debug)]
pub struct ParentPaths {
    /// The parent of the keys.
    pub keys: String,
    /// The parent of the nodes that one connection creates.
    pub created: String,
}

/// Formats a number for a path.
pub fn digits(number: u64) -> String {
    format!("{number:0DIGITS$}")
}

impl Template {
    /// Creates a request with this operation code and body. `numbered` are the parents of paths that end in a number.
    fn new(op: Op, numbered: &[&str], body: impl FnOnce(&mut Writer, &[String])) -> Template {
        let paths: Vec<String> = numbered.iter().map(|parent| format!("{parent}/{}", digits(0))).collect();
        let mut writer = Writer::new();
        writer.i32(0).i32(op.as_wire());
        body(&mut writer, &paths);
        let frame = framed(&writer.finish());

        // Each search continues behind the previous match, since a multi has the same path twice.
        let mut numbers_at = Vec::new();
        for path in &paths {
            let from = numbers_at.last().copied().unwrap_or(0);
            let found = frame[from..].windows(path.len()).position(|window| window == path.as_bytes());
            numbers_at.push(from + found.expect("the body has the path") + path.len() - DIGITS);
        }
        Template { frame, numbers_at }
    }

    /// Returns the template of an operation.
    pub fn of(operation: Operation, places: &ParentPaths, data: &[u8]) -> Template {
        let (keys, created) = (places.keys.as_str(), places.created.as_str());
        match operation {
            Operation::Read => Self::get(keys, 0),
            Operation::Watch => Self::get(keys, 1),
            Operation::Set => Self::new(Op::SetData, &[keys], |body, paths| {
                body.string(&paths[0]).buffer(Some(data)).i32(ANY);
            }),
            Operation::Create => Self::create(created, data),
            Operation::Delete => Self::new(Op::Delete, &[created], |body, paths| {
                body.string(&paths[0]).i32(ANY);
            }),
            Operation::List => Self::new(Op::GetChildren, &[], |body, _| {
                body.string(keys).bool(false);
            }),
            Operation::Multi => Self::new(Op::Multi, &[keys, keys], |body, paths| {
                for path in paths {
                    body.i32(Op::SetData.as_wire()).bool(false).i32(ANY);
                    body.string(path).buffer(Some(data)).i32(ANY);
                }

                // A header whose `done` is true ends the multi.
                body.i32(ANY).bool(true).i32(ANY);
            }),
        }
    }

    /// Returns a request that creates a persistent node below a parent, with an open ACL.
    pub fn create(parent: &str, data: &[u8]) -> Template {
        Self::new(Op::Create, &[parent], |body, paths| {
            write_create(body, &paths[0], data, 0);
        })
    }

    /// Returns a request that creates an empty ephemeral node below a parent, with an open ACL.
    pub fn create_ephemeral(parent: &str) -> Template {
        Self::new(Op::Create, &[parent], |body, paths| {
            write_create(body, &paths[0], &[], EPHEMERAL);
        })
    }

    /// Returns a request that adds a persistent watch on a node below a parent.
    pub fn watch(parent: &str) -> Template {
        Self::new(Op::AddWatch, &[parent], |body, paths| {
            body.string(&paths[0]).i32(PERSISTENT);
        })
    }

    fn get(keys: &str, watch: u8) -> Template {
        Self::new(Op::GetData, &[keys], |body, paths| {
            body.string(&paths[0]).u8(watch);
        })
    }

    /// Appends the request to a buffer, with these numbers in its paths. Surplus numbers are ignored.
    pub fn append(&self, out: &mut BytesMut, xid: i32, numbers: [u64; 2]) {
        let begin = out.len();
        out.extend_from_slice(&self.frame);
        let frame = &mut out[begin..];
        frame[XID_AT..XID_AT + 4].copy_from_slice(&xid.to_be_bytes());
        for (at, number) in self.numbers_at.iter().zip(numbers) {
            let mut rest = number;
            for digit in frame[*at..at + DIGITS].iter_mut().rev() {
                *digit = b'0' + u8::try_from(rest % 10).expect("a digit is below 10");
                rest /= 10;
            }
        }
    }
}

/// Returns the create of a persistent node with an open ACL.
pub fn open_node(path: &str, data: &[u8]) -> CreateRequest {
    CreateRequest::new(path, data.to_vec(), Acl::open(), CreateMode::Persistent)
}

/// Writes the body of a create request, with an open ACL.
fn write_create<'a>(body: &'a mut Writer, path: &str, data: &[u8], flags: i32) -> &'a mut Writer {
    body.string(path).buffer(Some(data));
    Acl::encode_list(&Acl::open(), body);
    body.i32(flags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::wire::Reader;

    #[test]
    fn request_template_is_filled_with_xid_and_numbers() {
        let places = ParentPaths { keys: "/b/keys".into(), created: "/b/c".into() };
        let template = Template::of(Operation::Multi, &places, b"data");
        let mut out = BytesMut::new();
        template.append(&mut out, 7, [12, 3_456]);
        let mut request = Reader::new(out.freeze());
        assert_eq!(request.i32("length"), Ok(i32::try_from(request.remaining()).unwrap()));
        assert_eq!((request.i32("xid"), request.i32("op")), (Ok(7), Ok(Op::Multi.as_wire())));
        for path in ["/b/keys/0000000012", "/b/keys/0000003456"] {
            assert_eq!(request.i32("op"), Ok(Op::SetData.as_wire()));
            assert_eq!((request.bool("done"), request.i32("error")), (Ok(false), Ok(-1)));
            assert_eq!(request.string("path"), Ok(Some(path.to_owned())));
            assert_eq!(request.buffer("data"), Ok(Some(Bytes::from_static(b"data"))));
            assert_eq!(request.i32("version"), Ok(-1));
        }
        assert_eq!(
            (request.i32("op"), request.bool("done"), request.i32("error")),
            (Ok(-1), Ok(true), Ok(-1))
        );
        assert_eq!(request.remaining(), 0);
    }
}
