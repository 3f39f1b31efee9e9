import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs.Ids;

/** HOSTS GROUP MEMBER: joins the group, and stays a member until the process ends. */
public class JoinGroup extends ConnectionWatcher {
    public void join(String group, String member) throws KeeperException, InterruptedException {
        String path = "/" + group + "/" + member;
        try {
            Retry.idempotent(() -> zk.create(path, null, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL));
        } catch (KeeperException.NodeExistsException e) {
            // After a lost connection, the node may be from this session's first attempt.
            if (Retry.idempotent(() -> zk.exists(path, false)).getEphemeralOwner() != zk.getSessionId()) {
                throw e;
            }
        }
        System.out.println("Created " + path);
    }

    public static void main(String[] args) throws Exception {
        JoinGroup program = new JoinGroup();
        program.connect(args[0]);
        program.join(args[1], args[2]);
        Thread.currentThread().join();
    }
}
