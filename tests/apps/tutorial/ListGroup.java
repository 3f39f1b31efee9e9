import java.util.List;
import org.apache.zookeeper.KeeperException;

/** HOSTS GROUP: prints the members; status 1 if there are none. */
public class ListGroup extends ConnectionWatcher {
    public boolean list(String group) throws KeeperException, InterruptedException {
        try {
            List<String> members = Retry.idempotent(() -> zk.getChildren("/" + group, false));
            System.out.println(members.isEmpty() ? "No members in group " + group : String.join("\n", members));
            return !members.isEmpty();
        } catch (KeeperException.NoNodeException e) {
            System.out.println("Group " + group + " does not exist");
            return false;
        }
    }

    public static void main(String[] args) throws Exception {
        ListGroup program = new ListGroup();
        program.connect(args[0]);
        boolean some = program.list(args[1]);
        program.close();
        System.exit(some ? 0 : 1);
    }
}
