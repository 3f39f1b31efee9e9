import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;

/** Operations that are safe to retry after a lost connection, when their outcome is unknown. */
final class Retry {
    interface Operation<T> {
        T run() throws KeeperException, InterruptedException;
    }

    /** Retries an operation that may be applied twice. */
    static <T> T idempotent(Operation<T> operation) throws KeeperException, InterruptedException {
        while (true) {
            try {
                return operation.run();
            } catch (KeeperException.ConnectionLossException e) {
                Thread.sleep(50);
            }
        }
    }

    /** Creates one sequential node with a unique name below the first parent. It may move to the other parents before a retry. */
    static String create(ZooKeeper zk, CreateMode mode, byte[] data, String name, String... parents)
            throws KeeperException, InterruptedException {
        boolean[] unsure = {false};
        return idempotent(() -> {
            for (String parent : unsure[0] ? parents : new String[0]) {
                zk.sync(parent);
                for (String child : zk.getChildren(parent, false)) {
                    if (child.startsWith(name)) {
                        return parents[0] + "/" + child;
                    }
                }
            }
            unsure[0] = true;
            return zk.create(parents[0] + "/" + name, data, Ids.OPEN_ACL_UNSAFE, mode);
        });
    }

    /** Creates a node unless it exists. */
    static void ensure(ZooKeeper zk, String path) throws KeeperException, InterruptedException {
        try {
            idempotent(() -> zk.create(path, new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT));
        } catch (KeeperException.NodeExistsException e) {
            // An earlier attempt or another client has done it.
        }
    }

    /** Deletes a node if it exists. */
    static void delete(ZooKeeper zk, String path) throws KeeperException, InterruptedException {
        try {
            idempotent(() -> {
                zk.delete(path, -1);
                return null;
            });
        } catch (KeeperException.NoNodeException e) {
            // An earlier attempt or another client has done it.
        }
    }

    /** Returns the sequence number of a sequential node. */
    static String number(String path) {
        return path.substring(path.length() - 10);
    }
}
