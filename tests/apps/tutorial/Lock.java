import java.nio.channels.FileChannel;
import java.nio.channels.FileLock;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;

/** An exclusive lock. Each waiter watches only its predecessor, so a release wakes one process. */
public class Lock extends ConnectionWatcher {
    private final String root;
    private String mine;

    public Lock(String root) {
        this.root = root;
    }

    public void acquire() throws KeeperException, InterruptedException {
        String name = "lock-" + Long.toHexString(zk.getSessionId()) + "-";
        mine = Retry.create(zk, CreateMode.EPHEMERAL_SEQUENTIAL, new byte[0], name, root);
        while (true) {
            List<String> line = Retry.idempotent(() -> zk.getChildren(root, false));
            line.sort(Comparator.comparing(Retry::number));
            int place = line.indexOf(mine.substring(root.length() + 1));
            if (place == 0) {
                return;
            }
            if (place < 0) {
                throw new IllegalStateException(mine + " is gone");
            }
            String before = root + "/" + line.get(place - 1);
            CountDownLatch changed = new CountDownLatch(1);
            Watcher watcher = event -> {
                if (event.getType() != EventType.None) {
                    System.out.println("woken by " + event.getPath());
                }
                if (event.getType() != EventType.None || event.getState() == KeeperState.Expired) {
                    changed.countDown();
                }
            };
            if (Retry.idempotent(() -> zk.exists(before, watcher)) != null) {
                System.out.println("waits for " + before);
                changed.await();
            }
        }
    }

    public void release() throws KeeperException, InterruptedException {
        Retry.delete(zk, mine);
    }

    /** HOSTS ROOT PROCESSES TIMES: all processes start together. The holder also locks the file "held", which reveals a second holder. */
    public static void main(String[] args) throws Exception {
        Lock lock = new Lock(args[1]);
        lock.connect(args[0]);
        Retry.ensure(lock.zk, args[1]);
        new Barrier(args[0], args[1] + "-start", Integer.parseInt(args[2])).enter();
        for (int i = 0; i < Integer.parseInt(args[3]); i++) {
            lock.acquire();
            try (FileChannel file = FileChannel.open(Path.of("held"), StandardOpenOption.CREATE, StandardOpenOption.WRITE);
                    FileLock alone = file.tryLock()) {
                System.out.println(alone == null ? "TWO HOLDERS" : "held " + lock.mine);
                SyncPrimitive.work();
            }
            lock.release();
        }
        lock.close();
        SyncPrimitive.zk.close();
    }
}
