import org.apache.zookeeper.KeeperException;

/** HOSTS [TIMES]: a ConfigUpdater that retries after a lost connection, and starts over if its session expires. */
public class ResilientConfigUpdater {
    private static final int MAX_RETRIES = 10;
    private static final int RETRY_PERIOD_SECONDS = 1;

    private static class ResilientStore extends ActiveKeyValueStore {
        @Override
        public void write(String path, String value) throws KeeperException, InterruptedException {
            for (int retries = 0;; retries++) {
                try {
                    super.write(path, value);
                    return;
                } catch (KeeperException.SessionExpiredException e) {
                    throw e;
                } catch (KeeperException e) {
                    if (retries == MAX_RETRIES) {
                        throw e;
                    }
                    Thread.sleep(RETRY_PERIOD_SECONDS * 1000);
                }
            }
        }
    }

    public static void main(String[] args) throws Exception {
        while (true) {
            ResilientStore store = new ResilientStore();
            store.connect(args[0]);
            try {
                new ConfigUpdater(store).run(ConfigUpdater.times(args));
                store.close();
                return;
            } catch (KeeperException.SessionExpiredException e) {
                System.out.println("session expired; opening a new one");
            }
        }
    }
}
