import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.Watcher;
import org.apache.zookeeper.Watcher.Event.EventType;

/** The driver of Curator. `Driver` in driver.py describes the protocol. */
public class Driver {
    private static final Map<EventType, String> EVENT_NAMES = Map.of(
            EventType.NodeDataChanged, "changed", EventType.NodeDeleted, "deleted", EventType.NodeChildrenChanged, "children");
    private static final BlockingQueue<String> events = new LinkedBlockingQueue<>();
    private static final Watcher watcher = event -> {
        if (event.getType() != EventType.None) events.add(EVENT_NAMES.get(event.getType()) + " " + event.getPath());
    };
    // A mutex belongs to the thread that has acquired it.
    private static final ExecutorService lockThread = Executors.newSingleThreadExecutor();
    private static CuratorFramework client;
    private static InterProcessMutex mutex;

    public static void main(String[] args) throws Exception {
        client = Hello.newClient();
        if (client.getCurrentConfig() == null) throw new AssertionError("the example turns the ensemble tracker off");

        // Applications such as Flink treat this callback as fatal.
        client.getUnhandledErrorListenable().addListener((message, error) -> {
            System.err.println("UnhandledErrorListener: " + message + ": " + error);
            Runtime.getRuntime().halt(1);
        });
        client.start();

        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            try {
                System.out.println(execute(line.split(" ")[0], line.split(" ")[1]));
            } catch (KeeperException error) {
                System.out.println("error " + error);
            }
        }
        client.close();
        System.exit(0);
    }

    private static String execute(String op, String path) throws Exception {
        switch (op) {
            case "session" -> {
                client.checkExists().forPath(path);
                return Long.toHexString(client.getZookeeperClient().getZooKeeper().getSessionId());
            }
            case "event" -> {
                return events.take();
            }
            case "create" -> client.create().forPath(path);
            case "ephemeral" -> client.create().withMode(CreateMode.EPHEMERAL).forPath(path);
            case "set" -> client.setData().forPath(path, new byte[1]);
            case "delete" -> client.delete().forPath(path);
            case "watch", "subscribe" -> client.getData().usingWatcher(watcher).forPath(path);
            case "watch-children" -> client.getChildren().usingWatcher(watcher).forPath(path);
            case "pipeline" -> pipeline(path);
            case "lock" -> lockThread.submit(() -> {
                mutex = new InterProcessMutex(client, path);
                try {
                    mutex.acquire();
                    events.add("locked " + path);
                } catch (Exception error) {
                    events.add("error " + error);
                }
            });
            case "unlock" -> lockThread.submit(() -> {
                mutex.release();
                return null;
            }).get();
            default -> throw new IllegalArgumentException(op);
        }
        return "ok";
    }

    private static void pipeline(String path) throws Exception {
        List<CompletableFuture<Integer>> codes = new ArrayList<>();
        for (int i = 0; i < 50; i++) {
            CompletableFuture<Integer> set = new CompletableFuture<>(), get = new CompletableFuture<>();
            client.setData().inBackground((ignored, event) -> set.complete(event.getResultCode())).forPath(path, new byte[1]);
            client.getData().inBackground((ignored, event) -> get.complete(event.getResultCode())).forPath(path);
            codes.addAll(List.of(set, get));
        }
        for (var code : codes) {
            if (code.get() != 0) throw KeeperException.create(KeeperException.Code.get(code.get()));
        }
    }
}
