import java.util.HashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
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
        var suspensions = new AtomicInteger();
        client.getConnectionStateListenable()
            .addListener((ignored, state) -> suspensions.addAndGet(state == ConnectionState.SUSPENDED ? 1 : 0));
        client.start();

        // Only the thread that has acquired a mutex may release it.
        var owner = Executors.newSingleThreadExecutor();
        var mutexes = new HashMap<String, InterProcessMutex>();
        var latches = new HashMap<String, LeaderLatch>();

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
                case "acquire" -> {
                    var mutex = mutexes.computeIfAbsent(path, ignored -> new InterProcessMutex(client, path));
                    owner.submit(() -> { mutex.acquire(); return null; });
                }
                case "holds" -> { return mutexes.get(path).isAcquiredInThisProcess() ? 1 : 0; }
                case "release" -> {
                    var mutex = mutexes.get(path);
                    try {
                        owner.submit(() -> { mutex.release(); return null; }).get();
                    } catch (ExecutionException failed) {
                        throw (Exception) failed.getCause();
                    }
                }
                case "join" -> latches.computeIfAbsent(path, ignored -> new LeaderLatch(client, path)).start();
                case "leads" -> { return latches.get(path).hasLeadership() ? 1 : 0; }
                case "suspensions" -> { return suspensions.get(); }
                default -> throw new IllegalArgumentException(op);
            }
            return 0;
        });
    }
}
