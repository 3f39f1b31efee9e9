import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs.Ids;

/** Producers add numbers, consumers take the oldest. */
class Queue extends SyncPrimitive {
    private final String taken;
    private final byte[] me;
    private int produced;
    /** The element that consume() returned last. */
    String last;

    Queue(String address, String root) throws IOException, KeeperException, InterruptedException {
        super(address, root);
        taken = root + "-taken";
        Retry.ensure(zk, taken);
        me = Long.toHexString(zk.getSessionId()).getBytes();
    }

    void produce(int value) throws KeeperException, InterruptedException {
        String name = "element-" + new String(me) + "-" + produced++ + "-";
        Retry.create(zk, CreateMode.PERSISTENT_SEQUENTIAL, ByteBuffer.allocate(4).putInt(value).array(), name, root, taken);
    }

    int consume() throws KeeperException, InterruptedException {
        while (true) {
            synchronized (mutex) {
                List<String> elements = Retry.idempotent(() -> zk.getChildren(root, true));
                if (elements.isEmpty()) {
                    mutex.wait();
                    continue;
                }
                // The names have different prefixes, so only their sequence numbers are compared.
                last = Collections.min(elements, Comparator.comparing(Retry::number));
            }
            try {
                byte[] value = Retry.idempotent(() -> zk.getData(root + "/" + last, false, null));
                if (take(last)) {
                    return ByteBuffer.wrap(value).getInt();
                }
            } catch (KeeperException.NoNodeException e) {
                // Another consumer took the element first.
            }
        }
    }

    /** Removes an element. After a lost connection, a receipt from the same multi shows which consumer got it. */
    private boolean take(String element) throws KeeperException, InterruptedException {
        try {
            Retry.idempotent(() -> zk.multi(Arrays.asList(Op.delete(root + "/" + element, 0),
                    Op.create(taken + "/" + element, me, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT))));
            return true;
        } catch (KeeperException.NoNodeException e) {
            return Arrays.equals(me, Retry.idempotent(() -> zk.getData(taken + "/" + element, false, null)));
        }
    }

    /** HOSTS ROOT COUNT [FIRST]: produces FIRST and the numbers after it; without FIRST it consumes and prints. */
    public static void main(String[] args) throws Exception {
        Queue queue = new Queue(args[0], args[1]);
        for (int i = 0; i < Integer.parseInt(args[2]); i++) {
            if (args.length > 3) {
                queue.produce(Integer.parseInt(args[3]) + i);
                work();
            } else {
                System.out.printf("took %d %s%n", queue.consume(), Retry.number(queue.last));
            }
        }
        zk.close();
    }
}
