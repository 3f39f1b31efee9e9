import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher;

/** HOSTS: prints the property that ConfigUpdater sets, and each change that its watch reports. */
public class ConfigWatcher implements Watcher {
    private final ActiveKeyValueStore store = new ActiveKeyValueStore();

    public void displayConfig() throws KeeperException, InterruptedException {
        // A failed read sets no watch, so it is retried.
        String value = Retry.idempotent(() -> store.read(ConfigUpdater.PATH, this));
        System.out.println("Read " + ConfigUpdater.PATH + " as " + value);
    }

    @Override
    public void process(WatchedEvent event) {
        if (event.getType() != Event.EventType.NodeDataChanged) {
            return;
        }
        try {
            displayConfig();
        } catch (KeeperException | InterruptedException e) {
            System.err.println("cannot read the value; exiting: " + e);
            System.exit(1);
        }
    }

    public static void main(String[] args) throws Exception {
        ConfigWatcher program = new ConfigWatcher();
        program.store.connect(args[0]);
        program.displayConfig();
        Thread.currentThread().join();
    }
}
