import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.ExponentialBackoffRetry;

/** The driver of Apache Curator. `Library` in clients.py describes the protocol. */
public class CuratorDriver {
    public static void main(String[] args) throws Exception {
        // The tracker would move the session to other members than the one under test.
        var client = CuratorFrameworkFactory.builder()
            .connectString(args[0])
            .ensembleTracker(false)
            .retryPolicy(new ExponentialBackoffRetry(100, 3))
            .build();
        client.start();

        JavaDriver.serve((op, path, data) -> {
            switch (op) {
                case "create" -> client.create().creatingParentsIfNeeded().forPath(path, data);
                case "set" -> client.setData().forPath(path, data);
                case "multi" -> {
                    var check = client.transactionOp().check().forPath("/");
                    client.transaction().forOperations(check, client.transactionOp().create().forPath(path, data), check);
                }
                case "size" -> { return client.getData().forPath(path).length; }
                case "session" -> { return client.getZookeeperClient().getZooKeeper().getSessionId(); }
                default -> throw new IllegalArgumentException(op);
            }
            return 0;
        });
    }
}
