import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/** HOSTS GROUP MEMBER FILE: joins a group and exits without closing its session. A second run resumes the session from FILE. */
public class Session {
    private static ZooKeeper attach(String hosts, long id, byte[] password, KeeperState expected) throws Exception {
        BlockingQueue<KeeperState> states = new LinkedBlockingQueue<>();
        ZooKeeper zk = new ZooKeeper(hosts, ConnectionWatcher.SESSION_TIMEOUT, event -> states.add(event.getState()), id, password);
        KeeperState state = states.take();
        while (state == KeeperState.Disconnected) {
            state = states.take();
        }
        if (state != expected) {
            throw new AssertionError(state + " instead of " + expected);
        }
        return zk;
    }

    private static Stat syncedStat(ZooKeeper zk, String path) throws Exception {
        return Retry.idempotent(() -> {
            zk.sync(path);
            return zk.exists(path, false);
        });
    }

    public static void main(String[] args) throws Exception {
        String path = "/" + args[1] + "/" + args[2];
        Path file = Path.of(args[3]);
        if (!Files.exists(file)) {
            JoinGroup first = new JoinGroup();
            first.connect(args[0]);
            first.join(args[1], args[2]);
            Files.write(file, ByteBuffer.allocate(24).putLong(first.zk.getSessionId()).put(first.zk.getSessionPasswd()).array());
            Runtime.getRuntime().halt(0);
        }
        ByteBuffer saved = ByteBuffer.wrap(Files.readAllBytes(file));
        long id = saved.getLong();
        byte[] password = new byte[16];
        saved.get(password);
        attach(args[0], id, new byte[16], KeeperState.Expired);
        ZooKeeper zk = attach(args[0], id, password, KeeperState.SyncConnected);
        ConnectionWatcher other = new ConnectionWatcher();
        other.connect(args[0]);
        for (int i = 0; i < 10; i++) {
            Stat stat = syncedStat(other.zk, path);
            if (stat == null || stat.getEphemeralOwner() != id || zk.getSessionId() != id) {
                throw new AssertionError("the node or its session has changed: " + stat);
            }
            Thread.sleep(ConnectionWatcher.SESSION_TIMEOUT / 5);
        }
        // Waits for a connection: without one, close() would leave the session open until it times out.
        syncedStat(zk, path);
        zk.close();
        if (syncedStat(other.zk, path) != null) {
            throw new AssertionError("the node outlives its session");
        }
        other.close();
    }
}
