import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/** The applications of a test, and the checks of their recipes. */
class Applications {
    /** The applications that were ever suspended. Their order of the servers identifies them across a restart. */
    final Set<String> suspended = ConcurrentHashMap.newKeySet();
    final AtomicInteger secondHolders = new AtomicInteger();
    /** Pauses the publishing of entries, so that the caches can be compared with the tree. */
    volatile boolean isChecking;
    private final List<Application> running = new CopyOnWriteArrayList<>();
    private int startCount, checkCount;

    void open(String servers) {
        Application application = new Application(this, "application" + startCount++, servers);
        running.add(application);
        application.start();
    }

    void restart() throws InterruptedException {
        List<Application> old = List.copyOf(running);
        for (Application application : old) application.close();
        running.clear();
        for (Application application : old) open(application.servers);
    }

    void forgetTurns() {
        for (Application application : running) application.hasHeld = application.hasLed = false;
    }

    /** Counts a second holder if `holder` and another application both believe that it is their turn. */
    void checkAlone(Application holder, String recipe, Predicate<Application> hasTurn) {
        for (Application other : running) {
            if (other != holder && hasTurn.test(other) && hasTurn.test(holder)) {
                holder.log("shares the " + recipe + " with " + other.name);
                secondHolders.incrementAndGet();
            }
        }
    }

    /**
     * Returns the recipes that do not work for every application within the time. The mutex and the latch work once each
     * application has had a turn, and the caches once they equal the tree that `witness` has just changed.
     */
    List<String> stuckRecipes(Session witness, int seconds) throws Exception {
        isChecking = true;
        witness.create(Application.ENTRIES.substring(1), CreateMode.PERSISTENT);
        witness.create(Application.ENTRIES.substring(1) + "/check-" + checkCount++, CreateMode.PERSISTENT);

        List<String> stuck = new ArrayList<>(List.of("mutex", "latch", "cache"));
        for (long end = System.nanoTime() + seconds * 1_000_000_000L; ; Thread.sleep(200)) {
            if (running.stream().allMatch(one -> one.hasHeld)) stuck.remove("mutex");
            if (running.stream().allMatch(one -> one.hasLed)) stuck.remove("latch");
            if (stuck.contains("cache")) {
                Map<String, Long> entries = witness.retry(Applications::entries);
                if (running.stream().allMatch(one -> one.cachedEntries().equals(entries))) stuck.remove("cache");
            }
            if (stuck.isEmpty() || System.nanoTime() > end) break;
        }
        isChecking = false;

        // The figures of the products are comparable only while each application has its own order of the members.
        if (running.stream().anyMatch(Application::isRedirected)) {
            throw new IllegalStateException("/zookeeper/config has client addresses, to which Curator moves");
        }
        return stuck;
    }

    private static Map<String, Long> entries(ZooKeeper client) throws Exception {
        client.sync(Application.ENTRIES);
        Map<String, Long> entries = new HashMap<>();
        for (String child : client.getChildren(Application.ENTRIES, false)) {
            String path = Application.ENTRIES + "/" + child;
            Stat stat = client.exists(path, false);
            if (stat != null) entries.put(path, stat.getMzxid());
        }
        return entries;
    }
}
