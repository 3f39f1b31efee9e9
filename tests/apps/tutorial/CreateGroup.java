import org.apache.zookeeper.KeeperException;

/** HOSTS GROUP: creates the node of a group, which outlives this program. */
public class CreateGroup extends ConnectionWatcher {
    public void create(String group) throws KeeperException, InterruptedException {
        Retry.ensure(zk, "/" + group);
        System.out.println("Created /" + group);
    }

    public static void main(String[] args) throws Exception {
        CreateGroup program = new CreateGroup();
        program.connect(args[0]);
        program.create(args[1]);
        program.close();
    }
}
