//! Settings that seem to be meant in a larger unit than that of their key.

use super::{INSTALL, Workspace};

#[test]
fn wrong_unit_is_refused_by_set_and_can_be_corrected_in_a_folder() {
    let work = Workspace::with_ensemble();
    work.assert_refused(
        "setup set prod/admin tickTime=2",
        "tickTime=2: expected at least 10, since the unit is ms",
    );
    work.assert_refused("setup set prod/admin jute.maxbuffer=4", "since the unit is bytes");

    // 0.6.0 has accepted these values.
    let text = work.read("prod/admin/zoo.cfg").replace("tickTime=2000\n", "tickTime=2\njute.maxbuffer=4\n");
    work.write("prod/admin/zoo.cfg", &text);
    for line in ["setup renew prod/admin", "setup set prod/admin snapCount=10", INSTALL] {
        assert!(work.run(line).contains("tickTime=2: expected at least 10"), "{line}");
    }
    let output = work.run("setup set prod/admin tickTime=2000");
    assert!(output.contains("jute.maxbuffer=4: expected") && !output.contains("tickTime=2:"), "{output}");
    assert!(!work.run("setup set prod/admin --unset jute.maxbuffer").contains("expected at least"));
    assert!(work.read("prod/zk1/zoo.cfg").contains("tickTime=2000\n"));
}
