import java.net.InetSocketAddress;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.HostProvider;

/** ZooKeeper's StaticHostProvider without the shuffle, so that a fault hits the same clients in each run. */
class OrderedHosts implements HostProvider {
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
