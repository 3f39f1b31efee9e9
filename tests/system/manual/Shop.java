import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;

/**
 * An application that holds a lock and keeps writing. For each line of input, it writes once more, and prints its session,
 * the session that holds the lock or 0, and the number of acknowledged writes that have vanished since the previous line.
 * A line may have a new connect string, or `lock` to take the lock again after the loss of a session.
 */
class Shop {
    private static final Set<String> acknowledged = ConcurrentHashMap.newKeySet();

    public static void main(String[] args) throws Exception {
        var client = CuratorFrameworkFactory.builder()
                .connectString(args[0])
                .retryPolicy(new RetryForever(100))
                .build();
        client.start();
        var mutex = new InterProcessMutex(client, "/locks/job");
        mutex.acquire();
        new Thread(() -> keepWriting(client)).start();

        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            if (line.equals("lock")) {
                mutex = new InterProcessMutex(client, "/locks/job");
                mutex.acquire();
            } else if (!line.isEmpty()) {
                client.getZookeeperClient().getZooKeeper().updateServerList(line);
            }

            // The reply to a write shows that the member has all earlier ones.
            var missing = new HashSet<>(acknowledged);
            write(client);
            client.getChildren().forPath("/orders").forEach(missing::remove);
            acknowledged.removeAll(missing);

            var nodes = mutex.getParticipantNodes().iterator();
            long holder = nodes.hasNext() ? client.checkExists().forPath(nodes.next()).getEphemeralOwner() : 0;
            long session = client.getZookeeperClient().getZooKeeper().getSessionId();
            System.out.printf("0x%x 0x%x %d%n", session, holder, missing.size());
        }
    }

    private static void keepWriting(CuratorFramework client) {
        try {
            for (; ; Thread.sleep(200)) write(client);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static void write(CuratorFramework client) throws Exception {
        String name = Long.toString(System.nanoTime());
        client.create().idempotent().creatingParentsIfNeeded().forPath("/orders/" + name, new byte[0]);
        acknowledged.add(name);
    }
}
