import java.util.Random;
import org.apache.zookeeper.KeeperException;

/** HOSTS [TIMES]: sets a property to random values at random times, forever or TIMES times. */
public class ConfigUpdater {
    public static final String PATH = "/config";
    /** The unit of the pauses, in milliseconds. */
    private static final int SECOND = Integer.getInteger("second", 1000);
    private final Random random = new Random();
    private final ActiveKeyValueStore store;

    public ConfigUpdater(ActiveKeyValueStore store) {
        this.store = store;
    }

    public void run(long times) throws KeeperException, InterruptedException {
        for (long i = 0; i < times; i++) {
            String value = String.valueOf(random.nextInt(100));
            store.write(PATH, value);
            System.out.println("Set " + PATH + " to " + value);
            Thread.sleep(random.nextInt(10) * SECOND);
        }
    }

    static long times(String[] args) {
        return args.length > 1 ? Long.parseLong(args[1]) : Long.MAX_VALUE;
    }

    public static void main(String[] args) throws Exception {
        ActiveKeyValueStore store = new ActiveKeyValueStore();
        store.connect(args[0]);
        new ConfigUpdater(store).run(times(args));
        store.close();
    }
}
