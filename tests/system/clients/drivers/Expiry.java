import org.apache.zookeeper.ZooKeeper;

/** Opens a session of 6 s with each connect string, and prints the states of each as `INDEX STATE`. */
public class Expiry {
    public static void main(String[] args) throws Exception {
        for (int index = 0; index < args.length; index++) {
            String prefix = index + " ";
            new ZooKeeper(args[index], 6_000, event -> System.out.println(prefix + event.getState()));
        }
        System.in.read();
    }
}
