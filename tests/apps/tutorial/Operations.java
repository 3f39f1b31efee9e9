import static org.apache.zookeeper.KeeperException.Code.BADVERSION;
import static org.apache.zookeeper.KeeperException.Code.NOAUTH;
import static org.apache.zookeeper.KeeperException.Code.NOCHILDRENFOREPHEMERALS;
import static org.apache.zookeeper.KeeperException.Code.NODEEXISTS;
import static org.apache.zookeeper.KeeperException.Code.NONODE;
import static org.apache.zookeeper.KeeperException.Code.NOTEMPTY;

import java.util.Arrays;
import java.util.List;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooDefs.Perms;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.data.Stat;

/** HOSTS basics|updates|multi|acls: checks the documented behaviour of these operations. */
public class Operations extends ConnectionWatcher {
    private static final byte[] A = {'a'};
    private static final byte[] B = {'b'};
    private String hosts;

    private static void check(boolean condition, String message) {
        if (!condition) {
            throw new AssertionError(message);
        }
    }

    private static void refused(Code code, Retry.Operation<?> operation) throws KeeperException, InterruptedException {
        try {
            operation.run();
        } catch (KeeperException e) {
            if (e.code() == code) {
                return;
            }
            throw e;
        }
        throw new AssertionError("not refused with " + code);
    }

    private static Retry.Operation<?> delete(ZooKeeper zk, String path, int version) {
        return () -> {
            zk.delete(path, version);
            return null;
        };
    }

    private String create(String path, List<ACL> acl) throws KeeperException, InterruptedException {
        return zk.create(path, A, acl, CreateMode.PERSISTENT);
    }

    /** Checks create, delete, exists, getChildren, getData, setData, getACL, setACL and sync. */
    void basics(String root) throws KeeperException, InterruptedException {
        refused(NONODE, () -> create(root + "/x/y", Ids.OPEN_ACL_UNSAFE));
        create(root + "/x", Ids.OPEN_ACL_UNSAFE);
        refused(NODEEXISTS, () -> create(root + "/x", Ids.OPEN_ACL_UNSAFE));
        String one = zk.create(root + "/x/s-", A, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
        String two = zk.create(root + "/x/s-", A, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL);
        // The suffix has ten digits, so the names sort in numerical order.
        check(one.matches(".*/s-\\d{10}") && one.compareTo(two) < 0, "sequence " + one + " " + two);
        refused(NOCHILDRENFOREPHEMERALS, () -> create(one + "/z", Ids.OPEN_ACL_UNSAFE));
        refused(NOTEMPTY, delete(zk, root + "/x", -1));
        check(zk.getChildren(root + "/x", false).size() == 2, "children");
        check(zk.exists(root + "/y", false) == null && zk.exists(root + "/x", false).getNumChildren() == 2, "exists");
        zk.setData(root + "/x", B, -1);
        zk.sync(root + "/x");
        check(Arrays.equals(B, zk.getData(root + "/x", false, null)), "data");
        // The open ACL grants all permissions, including ADMIN.
        check(zk.getACL(root + "/x", null).get(0).getPerms() == Perms.ALL, "open ACL");
        zk.setACL(root + "/x", Ids.READ_ACL_UNSAFE, -1);
        check(zk.getACL(root + "/x", null).equals(Ids.READ_ACL_UNSAFE), "ACL");
        refused(NOAUTH, () -> zk.setData(root + "/x", A, -1));
    }

    /** Checks that a write with an old version is refused. */
    void updates(String root) throws KeeperException, InterruptedException {
        String path = create(root + "/v", Ids.OPEN_ACL_UNSAFE);
        int seen = zk.exists(path, false).getVersion();
        check(zk.setData(path, B, seen).getVersion() == seen + 1, "version");
        refused(BADVERSION, () -> zk.setData(path, A, seen));
        refused(BADVERSION, delete(zk, path, seen));
        check(Arrays.equals(B, zk.getData(path, false, null)), "data");
        zk.delete(path, seen + 1);
        check(zk.exists(path, false) == null, "deleted");
    }

    /** Checks that a multi records an edge of a graph in both of its nodes, or in neither. */
    void multi(String root) throws KeeperException, InterruptedException {
        String a = create(root + "/a", Ids.OPEN_ACL_UNSAFE);
        String b = create(root + "/b", Ids.OPEN_ACL_UNSAFE);
        zk.multi(Arrays.asList(Op.setData(a, "b".getBytes(), 0), Op.setData(b, "a".getBytes(), 0)));
        Stat before = zk.exists(a, false);
        check(before.getVersion() == 1 && zk.exists(b, false).getVersion() == 1, "both");
        refused(BADVERSION, () -> zk.multi(Arrays.asList(Op.setData(a, A, 1),
                Op.create(root + "/c", A, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT), Op.setData(b, A, 0))));
        refused(NONODE, () -> zk.multi(Arrays.asList(Op.delete(a, -1), Op.delete(b, -1), Op.delete(root + "/c", -1))));
        check(before.equals(zk.exists(a, false)) && zk.exists(b, false).getVersion() == 1 && zk.exists(root + "/c", false) == null, "none");
    }

    /** Checks the schemes digest and ip. */
    void acls(String root) throws Exception {
        ZooKeeper other = new ZooKeeper(hosts, SESSION_TIMEOUT, event -> { });
        try {
            zk.addAuthInfo("digest", "tom:secret".getBytes());
            String toms = create(root + "/toms", Ids.CREATOR_ALL_ACL);
            create(toms + "/child", Ids.OPEN_ACL_UNSAFE);
            other.sync(toms);
            for (String wrong : new String[] {null, "tom:guess", "ann:secret"}) {
                if (wrong != null) {
                    other.addAuthInfo("digest", wrong.getBytes());
                }
                refused(NOAUTH, () -> other.getData(toms, false, null));
                refused(NOAUTH, () -> other.getChildren(toms, false));
                refused(NOAUTH, () -> other.setData(toms, B, -1));
                refused(NOAUTH, () -> other.setACL(toms, Ids.OPEN_ACL_UNSAFE, -1));
                refused(NOAUTH, () -> other.create(toms + "/new", B, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT));
                refused(NOAUTH, delete(other, toms + "/child", -1));
                // Since ZooKeeper 3.8.4 and 3.9.2, exists() needs the READ permission if the node exists.
                refused(NOAUTH, () -> other.exists(toms, false));
                check(other.exists(toms + "/none", false) == null, "nothing there");
            }
            other.addAuthInfo("digest", "tom:secret".getBytes());
            check(Arrays.equals(A, other.getData(toms, false, null)), "tom reads");
            other.setData(toms, B, -1);
            other.delete(toms + "/child", -1);

            String here = create(root + "/here", Arrays.asList(new ACL(Perms.READ, new Id("ip", "127.0.0.1"))));
            check(Arrays.equals(A, zk.getData(here, false, null)), "this address reads");
            refused(NOAUTH, () -> zk.setData(here, B, -1));
            String there = create(root + "/there", Arrays.asList(new ACL(Perms.READ, new Id("ip", "10.0.0.1"))));
            refused(NOAUTH, () -> zk.getData(there, false, null));
        } finally {
            other.close();
        }
    }

    public static void main(String[] args) throws Exception {
        Operations program = new Operations();
        program.hosts = args[0];
        program.connect(args[0]);
        for (int attempt = 1;; attempt++) {
            String root = "/" + args[1] + attempt;
            try {
                Retry.ensure(program.zk, root);
                switch (args[1]) {
                    case "basics": program.basics(root); break;
                    case "updates": program.updates(root); break;
                    case "multi": program.multi(root); break;
                    default: program.acls(root);
                }
                break;
            } catch (KeeperException.ConnectionLossException e) {
                System.out.println("connection lost; starting over");
            }
        }
        program.close();
    }
}
