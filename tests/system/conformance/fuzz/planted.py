"""Makes a server's replies slightly wrong, to show that the fuzzer notices."""

import struct

from system.kit.client import EVENT_XID, NO_AUTH, NO_NODE, OK
from system.kit.jute import i32, i64

BUGS = {
    "version": "a setData that results in version 2 reports 3",
    "event": "NodeCreated for /a/x arrives as NodeDataChanged",
    "drop": "NodeDeleted for /a/x/1 never arrives",
    "error": "getACL of a missing node fails with NoAuth",
    "zxid": "the zxid in the reply to a create is too high by one",
}


def plant(bug, frame, ops):
    """Returns the frame with the bug, or None if it is lost. `ops` has the operation of each pending xid."""
    if isinstance(frame, str) or len(frame) < 16:
        return frame
    xid, zxid, error = struct.unpack(">iqi", frame[:16])
    if bug == "version" and ops.get(xid) == "setData" and error == OK and frame[48:52] == i32(2):
        return frame[:48] + i32(3) + frame[52:]
    if bug == "event" and xid == EVENT_XID and frame[16:20] == i32(1) and frame[28:] == b"/a/x":
        return frame[:16] + i32(3) + frame[20:]
    if bug == "drop" and xid == EVENT_XID and frame[16:20] == i32(2) and frame[28:] == b"/a/x/1":
        return None
    if bug == "error" and ops.get(xid) == "getACL" and error == NO_NODE:
        return frame[:12] + i32(NO_AUTH) + frame[16:]
    if bug == "zxid" and ops.get(xid) == "create" and zxid > 0:
        return frame[:4] + i64(zxid + 1) + frame[12:]
    return frame
