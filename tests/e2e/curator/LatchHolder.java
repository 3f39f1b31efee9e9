import java.time.Instant;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.retry.RetryNTimes;

/** Holds a latch with Curator's defaults, and writes. Prints the figures of each second as a line of JSON. */
public class LatchHolder {
    public static void main(String[] arguments) throws Exception {
        // Curator has no default retry policy, and a retry would hide an error.
        CuratorFramework client = CuratorFrameworkFactory.newClient(System.getenv("ZOOKEEPER_CONNECT"), new RetryNTimes(0, 0));
        AtomicInteger suspensions = new AtomicInteger();
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (!state.isConnected()) suspensions.incrementAndGet();
        });
        client.start();
        client.blockUntilConnected();

        LeaderLatch latch = new LeaderLatch(client, "/latch");
        latch.start();
        latch.await();
        client.create().forPath("/counter", new byte[0]);

        int version = 0;
        while (true) {
            long writes = 0, errors = 0, longestNanos = 0;
            for (long second = System.nanoTime(); System.nanoTime() - second < 1_000_000_000L; Thread.sleep(5)) {
                long sent = System.nanoTime();
                try {
                    // With the version, a write that is lost or repeated causes an error.
                    version = client.setData().withVersion(version).forPath("/counter", new byte[100]).getVersion();
                    writes++;
                } catch (Exception error) {
                    System.out.println(Instant.now() + " cannot write: " + error);
                    version = -1;
                    errors++;
                }
                longestNanos = Math.max(longestNanos, System.nanoTime() - sent);
            }

            // The client shows the address of its server only in this text.
            String server = client.getZookeeperClient().getZooKeeper().toString().replaceAll(".*remoteserver:\\S*/(\\S+).*", "$1");
            System.out.println(String.format(
                "{\"writes\": %d, \"errors\": %d, \"suspensions\": %d, \"longestMs\": %d, \"hasLatch\": %b, "
                    + "\"server\": \"%s\", \"connectString\": \"%s\", \"session\": \"%x\"}",
                writes, errors, suspensions.getAndSet(0), longestNanos / 1_000_000, latch.hasLeadership(),
                server, client.getZookeeperClient().getCurrentConnectionString(),
                client.getZookeeperClient().getZooKeeper().getSessionId()));
        }
    }
}
