import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.ZooDefs.Ids;

/** Stores strings in nodes, for one writer at a time. Readers can watch them. */
public class ActiveKeyValueStore extends ConnectionWatcher {
    public void write(String path, String value) throws KeeperException, InterruptedException {
        if (zk.exists(path, false) == null) {
            zk.create(path, value.getBytes(UTF_8), Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        } else {
            zk.setData(path, value.getBytes(UTF_8), -1);
        }
    }

    public String read(String path, Watcher watcher) throws KeeperException, InterruptedException {
        return new String(zk.getData(path, watcher, null), UTF_8);
    }
}
