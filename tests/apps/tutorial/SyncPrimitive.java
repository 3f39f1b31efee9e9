import java.io.IOException;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooKeeper;

/** The base of barriers and queues: one client for the whole process, and a monitor that its events notify. */
class SyncPrimitive implements Watcher {
    static final Object mutex = new Object();
    static ZooKeeper zk;
    final String root;

    SyncPrimitive(String address, String root) throws IOException, KeeperException, InterruptedException {
        this.root = root;
        synchronized (SyncPrimitive.class) {
            if (zk == null) {
                zk = new ZooKeeper(address, 3000, this);
            }
        }
        // Other processes create the root at the same time.
        Retry.ensure(zk, root);
    }

    @Override
    public void process(WatchedEvent event) {
        synchronized (mutex) {
            // Each waiting thread has its own condition to check.
            mutex.notifyAll();
        }
    }

    /** Simulates work for up to -Dwork milliseconds. */
    static void work() throws InterruptedException {
        Thread.sleep(ThreadLocalRandom.current().nextInt(Integer.getInteger("work", 100)));
    }
}
