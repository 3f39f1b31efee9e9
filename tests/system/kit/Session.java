import java.time.Instant;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** A client as applications have it: it retries its requests, and replaces an expired session. */
class Session implements AutoCloseable {
    interface Request<T> {
        T send(ZooKeeper client) throws Exception;
    }

    final String name;
    volatile boolean wasDisconnected, hasExpired;
    private final String servers;
    private final int timeoutMs;
    private ZooKeeper client;

    Session(String name, String servers, int timeoutMs) {
        this.name = name;
        this.servers = servers;
        this.timeoutMs = timeoutMs;
    }

    synchronized ZooKeeper client() throws Exception {
        if (client == null || !client.getState().isAlive()) {
            client = new ZooKeeper(servers, timeoutMs, this::onEvent, false, new OrderedHosts(servers));
        }
        return client;
    }

    <T> T retry(Request<T> request) throws Exception {
        while (true) {
            try {
                return request.send(client());
            } catch (KeeperException.ConnectionLossException | KeeperException.SessionExpiredException
                    | KeeperException.SessionMovedException | KeeperException.ThrottledOpException error) {
                Thread.sleep(20);
            }
        }
    }

    void create(String node, CreateMode mode) throws Exception {
        try {
            // A server may treat an empty node as the parent of a lock, and accept it on a full disk.
            retry(client -> client.create("/" + node, new byte[1], ZooDefs.Ids.OPEN_ACL_UNSAFE, mode));
        } catch (KeeperException.NodeExistsException error) {
            // An earlier attempt has succeeded.
        }
    }

    @Override
    public void close() throws InterruptedException {
        client.close();
    }

    private void onEvent(WatchedEvent event) {
        System.err.println(Instant.now() + " " + name + " " + event.getState());
        hasExpired |= event.getState() == KeeperState.Expired;
        wasDisconnected |= hasExpired || event.getState() == KeeperState.Disconnected;
    }
}
