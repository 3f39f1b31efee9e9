import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;

/**
 * IdleClients HOST:PORT COUNT: opens this many sessions, and prints "connected". After a line on its input, each client writes
 * once. Then it prints how many connections were lost meanwhile.
 */
public class IdleClients {
    private static final int SESSION_TIMEOUT_MS = 120_000;
    private static final int CONNECTING_MAX = 100;

    public static void main(String[] arguments) throws Exception {
        Semaphore connecting = new Semaphore(CONNECTING_MAX);
        AtomicInteger lost = new AtomicInteger();
        List<ZooKeeper> clients = new ArrayList<>();
        while (clients.size() < Integer.parseInt(arguments[1])) {
            connecting.acquire();
            clients.add(new ZooKeeper(arguments[0], SESSION_TIMEOUT_MS, event -> {
                if (event.getState() == KeeperState.SyncConnected) {
                    connecting.release();
                } else if (event.getState() == KeeperState.Disconnected) {
                    lost.incrementAndGet();
                }
            }));
        }
        connecting.acquire(CONNECTING_MAX);
        System.out.println("connected");
        System.in.read();
        for (ZooKeeper client : clients) {
            client.setData("/app", new byte[0], -1);
        }
        System.out.println(lost.get());
        System.exit(0);
    }
}
