import java.io.IOException;
import java.net.InetAddress;
import java.util.List;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;

/** A double barrier: a group of processes enters a computation together, and leaves it together. */
class Barrier extends SyncPrimitive {
    private static final String READY = "ready";
    private final int size;
    private final String name;
    private String mine;

    Barrier(String address, String root, int size) throws IOException, KeeperException, InterruptedException {
        super(address, root);
        this.size = size;
        // The session id tells processes on the same host apart.
        name = InetAddress.getLocalHost().getHostName() + "-" + Long.toHexString(zk.getSessionId()) + "-";
    }

    void enter() throws KeeperException, InterruptedException {
        mine = Retry.create(zk, CreateMode.EPHEMERAL_SEQUENTIAL, new byte[0], name, root);
        synchronized (mutex) {
            while (true) {
                List<String> there = Retry.idempotent(() -> zk.getChildren(root, true));
                // The first process may leave before the last one counts, so a node records that all have arrived.
                if (there.contains(READY)) {
                    return;
                }
                if (there.size() >= size) {
                    Retry.ensure(zk, root + "/" + READY);
                    return;
                }
                mutex.wait();
            }
        }
    }

    void leave() throws KeeperException, InterruptedException {
        Retry.delete(zk, mine);
        synchronized (mutex) {
            while (true) {
                List<String> there = Retry.idempotent(() -> zk.getChildren(root, true));
                there.remove(READY);
                if (there.isEmpty()) {
                    return;
                }
                mutex.wait();
            }
        }
    }

    /** HOSTS ROOT SIZE ROUNDS: prints the times before and after enter() and leave() of each round, in microseconds. */
    public static void main(String[] args) throws Exception {
        for (int round = 1; round <= Integer.parseInt(args[3]); round++) {
            // Each round has its own root, or fast processes would enter again while slow ones are leaving.
            Barrier barrier = new Barrier(args[0], args[1] + round, Integer.parseInt(args[2]));
            work();
            long came = System.nanoTime();
            barrier.enter();
            long in = System.nanoTime();
            work();
            long leaves = System.nanoTime();
            barrier.leave();
            long out = System.nanoTime();
            System.out.printf("round %d %d %d %d %d%n", round, came / 1000, in / 1000, leaves / 1000, out / 1000);
        }
        zk.close();
    }
}
