import java.net.InetSocketAddress;
import java.time.Instant;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.HostProvider;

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
                    | KeeperException.SessionMovedException error) {
                Thread.sleep(20);
            }
        }
    }

    void create(String node, CreateMode mode) throws Exception {
        try {
            retry(client -> client.create("/" + node, null, ZooDefs.Ids.OPEN_ACL_UNSAFE, mode));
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

    /** ZooKeeper's StaticHostProvider without the shuffle, so that a fault hits the same clients in each run. */
    private static class OrderedHosts implements HostProvider {
        private final List<InetSocketAddress> addresses;
        private int current = -1, lastConnected = -1;

        OrderedHosts(String servers) {
            addresses = new ConnectStringParser(servers).getServerAddresses();
        }

        public int size() {
            return addresses.size();
        }

        public InetSocketAddress next(long spinDelayMs) {
            current = (current + 1) % size();
            if (current == lastConnected) LockSupport.parkNanos(spinDelayMs * 1_000_000);
            lastConnected = Math.max(lastConnected, 0);
            return new InetSocketAddress(addresses.get(current).getHostString(), addresses.get(current).getPort());
        }

        public void onConnected() {
            lastConnected = current;
        }

        public boolean updateServerList(Collection<InetSocketAddress> servers, InetSocketAddress connected) {
            throw new UnsupportedOperationException();
        }
    }
}
