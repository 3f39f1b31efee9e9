import org.apache.zookeeper.KeeperException;

/** HOSTS GROUP: removes a group and all its members. */
public class DeleteGroup extends ConnectionWatcher {
    public boolean delete(String group) throws KeeperException, InterruptedException {
        String path = "/" + group;
        try {
            for (String member : Retry.idempotent(() -> zk.getChildren(path, false))) {
                // The member may have left meanwhile.
                Retry.delete(zk, path + "/" + member);
            }
        } catch (KeeperException.NoNodeException e) {
            System.out.println("Group " + group + " does not exist");
            return false;
        }
        Retry.delete(zk, path);
        return true;
    }

    public static void main(String[] args) throws Exception {
        DeleteGroup program = new DeleteGroup();
        program.connect(args[0]);
        boolean done = program.delete(args[1]);
        program.close();
        System.exit(done ? 0 : 1);
    }
}
