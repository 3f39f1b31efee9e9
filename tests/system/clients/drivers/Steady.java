import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;

/** Curator with a latch, a writer and a cache, each in its own session. `Steady` in steady.py describes the protocol. */
public class Steady {
    private static final AtomicInteger disconnections = new AtomicInteger(), events = new AtomicInteger();

    public static void main(String[] args) throws Exception {
        CuratorFramework leader = connect(args[0]), writer = connect(args[0]), reader = connect(args[0]);
        var latch = new LeaderLatch(leader, "/curator-latch");
        latch.start();
        latch.await();

        // The cache reads a node after each event, so it may skip a version. The watcher gets the same events, and counts them.
        writer.create().creatingParentsIfNeeded().forPath("/curator/counter");
        var cache = CuratorCache.build(reader, "/curator");
        cache.start();
        Watcher counter = event -> events.addAndGet(event.getType() == Watcher.Event.EventType.NodeDataChanged ? 1 : 0);
        reader.watchers().add().withMode(AddWatchMode.PERSISTENT_RECURSIVE).usingWatcher(counter).forPath("/curator");
        System.out.println("ready");

        int writes = 0, failures = 0;
        while (System.in.available() == 0) {
            try {
                // Without Curator's retries, which would hide a failure.
                writer.getZookeeperClient().getZooKeeper().setData("/curator/counter", new byte[1], -1);
                writes++;
            } catch (KeeperException error) {
                failures++;
            }
            Thread.sleep(2);
        }

        int version = writer.checkExists().forPath("/curator/counter").getVersion();
        for (int i = 0; i < 500 && (events.get() < version || cached(cache) < version); i++) Thread.sleep(10);
        System.out.printf("writes=%d version=%d events=%d failures=%d disconnections=%d intact=%d%n", writes, version,
                events.get(), failures, disconnections.get(), latch.hasLeadership() && cached(cache) == version ? 1 : 0);
        System.exit(0);
    }

    private static int cached(CuratorCache cache) {
        return cache.get("/curator/counter").map(node -> node.getStat().getVersion()).orElse(-1);
    }

    private static CuratorFramework connect(String connectString) throws Exception {
        var client = CuratorFrameworkFactory.newClient(connectString, new ExponentialBackoffRetry(1000, 3));
        client.getConnectionStateListenable().addListener((ignored, state) -> {
            if (state == ConnectionState.SUSPENDED) disconnections.incrementAndGet();
        });
        client.start();
        client.blockUntilConnected();
        return client;
    }
}
