import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.curator.ensemble.EnsembleProvider;
import org.apache.curator.ensemble.fixed.FixedEnsembleProvider;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.ChildData;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.ZooKeeper;

/**
 * An application with Curator's default settings. It takes turns with the others at a mutex and at a latch, and
 * publishes entries that all of them cache. After an exception it logs, and goes on with the same client.
 */
class Application {
    static final String ENTRIES = "/entries";
    // Short turns make sure that each fault meets a create and a delete of each recipe.
    private static final int HOLD_MS = 250, TERM_MS = 500, ENTRY_INTERVAL_MS = 1000, BACKOFF_MS = 500;

    final String name, servers;
    /** Whether the application has had a turn since `Applications` cleared the flag. */
    volatile boolean hasHeld, hasLed;
    private final Applications all;
    private final EnsembleProvider ensemble;
    private final CuratorFramework client;
    private final InterProcessMutex mutex;
    private final CuratorCache cache;
    private final List<Thread> threads = new ArrayList<>();
    private volatile LeaderLatch latch;
    private volatile boolean isConnected, isHolding, isClosed;

    Application(Applications all, String name, String servers) {
        this.all = all;
        this.name = name;
        this.servers = servers;
        ensemble = new FixedEnsembleProvider(servers);
        // Curator has no default for the retries; these are from its guide. The factory only chooses the first member.
        client = CuratorFrameworkFactory.builder()
                .ensembleProvider(ensemble)
                .retryPolicy(new ExponentialBackoffRetry(1000, 3))
                .zookeeperFactory((hosts, timeoutMs, watcher, canBeReadOnly) ->
                        new ZooKeeper(hosts, timeoutMs, watcher, canBeReadOnly, new OrderedHosts(hosts)))
                .build();
        client.getConnectionStateListenable().addListener((source, state) -> onState(state));
        mutex = new InterProcessMutex(client, "/mutex");
        cache = CuratorCache.build(client, ENTRIES);
    }

    void start() {
        client.start();
        cache.start();
        repeat("mutex", number -> hold());
        repeat("latch", number -> lead());
        repeat("entries", this::publish);
    }

    void close() throws InterruptedException {
        isClosed = true;
        cache.close();
        client.close();
        for (Thread thread : threads) thread.interrupt();
        for (Thread thread : threads) thread.join();
    }

    /** An application that closes its own session has given up its turn, although its threads end a moment later. */
    boolean isHolding() {
        return isHolding && !isClosed;
    }

    boolean isLeading() {
        LeaderLatch current = latch;
        return current != null && current.hasLeadership() && !isClosed;
    }

    /** Returns whether Curator's EnsembleTracker has replaced the servers by client addresses from `server.N` lines. */
    boolean isRedirected() {
        return !ensemble.getConnectionString().equals(servers);
    }

    /** Returns the zxid of the last change of each entry in the cache. */
    Map<String, Long> cachedEntries() {
        return cache.stream()
                .filter(node -> !node.getPath().equals(ENTRIES))
                .collect(Collectors.toMap(ChildData::getPath, node -> node.getStat().getMzxid()));
    }

    void log(Object message) {
        System.err.println(Instant.now() + " " + name + " " + message);
    }

    private void onState(ConnectionState state) {
        log(state);
        if (!state.isConnected()) {
            // Curator tells a holder to stop its work here. Only a holder that was not told counts as a second one.
            isHolding = false;
            if (isConnected) all.suspended.add(servers);
        }
        isConnected = state.isConnected();
    }

    private void hold() throws Exception {
        if (!mutex.acquire(10, TimeUnit.SECONDS)) return;
        try {
            isHolding = hasHeld = true;
            all.checkAlone(this, "mutex", Application::isHolding);
            Thread.sleep(HOLD_MS);
        } finally {
            isHolding = false;
            mutex.release();
        }
    }

    private void lead() throws Exception {
        try (LeaderLatch candidate = new LeaderLatch(client, "/latch", name)) {
            latch = candidate;
            candidate.start();
            candidate.await();
            hasLed = true;
            all.checkAlone(this, "latch", Application::isLeading);
            Thread.sleep(TERM_MS);
        }
    }

    /** Creates an entry, and changes or deletes the previous one. That is final, so no later event hides a missed one. */
    private void publish(int number) throws Exception {
        Thread.sleep(ENTRY_INTERVAL_MS);
        if (all.isChecking) return;
        String prefix = ENTRIES + "/" + name + "-";
        client.create().idempotent().creatingParentsIfNeeded().forPath(prefix + number, new byte[0]);
        if (number % 2 == 0) {
            client.delete().quietly().forPath(prefix + (number - 1));
        } else {
            client.create().orSetData().forPath(prefix + (number - 1), new byte[1]);
        }
    }

    private void repeat(String task, Clients.Step step) {
        Thread thread = new Thread(() -> {
            for (int number = 0; !isClosed; number++) {
                try {
                    step.run(number);
                } catch (Exception error) {
                    log(task + ": " + error);
                    LockSupport.parkNanos(BACKOFF_MS * 1_000_000L);
                }
            }
        });
        thread.setDaemon(true);
        thread.start();
        threads.add(thread);
    }
}
