import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.state.ConnectionState;
import org.apache.curator.retry.ExponentialBackoffRetry;
import org.apache.zookeeper.KeeperException;

/** A contender with Curator's mutex. `Contender` in contenders.py describes the arguments, the input and the journal. */
public class Contender {
    private static final Object monitor = new Object();
    /** The thread that contends for each wanted lock. A thread that is no longer here releases its lock. */
    private static final Map<String, Thread> wanted = new ConcurrentHashMap<>();

    private static String name;
    private static FileOutputStream journal;
    private static CuratorFramework client;
    private static volatile int losses;

    public static void main(String[] args) throws Exception {
        name = args[0];
        journal = new FileOutputStream(args[1], true);
        int timeout = Integer.parseInt(args[3]) * 1000;
        client = CuratorFrameworkFactory.newClient(args[2], timeout, timeout, new ExponentialBackoffRetry(1000, 3));
        client.getConnectionStateListenable().addListener((ignored, state) -> onState(state));
        client.start();

        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            synchronized (monitor) {
                switch (words[0]) {
                    case "want" -> wanted.computeIfAbsent(words[1], path -> start(() -> contend(path)));
                    case "release" -> wanted.remove(words[1]);
                    case "write" -> start(Contender::keepWriting);
                    default -> throw new IllegalArgumentException(line);
                }
                monitor.notifyAll();
            }
        }

        record("stopped");
        client.close();
        System.exit(0);
    }

    private static void onState(ConnectionState state) {
        synchronized (monitor) {
            record("state " + state);
            if (state == ConnectionState.LOST) losses++;
            monitor.notifyAll();
        }
    }

    private static void contend(String path) throws InterruptedException {
        while (isWanted(path)) {
            var mutex = new Mutex(path);
            int lossesBefore = losses;
            try {
                mutex.acquire();
            } catch (Exception error) {
                Thread.sleep(200);
                continue;
            }

            // After a loss during the wait, the node may belong to the lost session.
            synchronized (monitor) {
                if (losses == lossesBefore) {
                    record("acquired " + mutex.node());
                    while (losses == lossesBefore && isWanted(path)) monitor.wait();
                    record("released " + mutex.node());
                }
            }
            mutex.releaseWithRetries();
        }
    }

    private static boolean isWanted(String path) {
        synchronized (monitor) {
            return wanted.get(path) == Thread.currentThread();
        }
    }

    private static void keepWriting() throws InterruptedException {
        for (; ; Thread.sleep(100)) {
            try {
                // Without Curator's retries, which would hide a failure.
                client.getZookeeperClient().getZooKeeper().setData("/writes", new byte[1], -1);
                record("wrote");
            } catch (Exception error) {
                record("failed " + error.getClass().getSimpleName());
            }
        }
    }

    private static void record(String event) {
        try {
            journal.write(String.format("%d %s %s%n", System.currentTimeMillis(), name, event).getBytes());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static Thread start(Task task) {
        var thread = new Thread(() -> {
            try {
                task.run();
            } catch (InterruptedException | RuntimeException error) {
                error.printStackTrace();
                System.exit(1);
            }
        });
        thread.start();
        return thread;
    }

    private interface Task {
        void run() throws InterruptedException;
    }

    private static class Mutex extends InterProcessMutex {
        Mutex(String path) {
            super(client, path);
        }

        String node() {
            return getLockPath();
        }

        /** A mutex forgets its node in the first attempt, so the others delete the node themselves. */
        void releaseWithRetries() throws InterruptedException {
            String node = node();
            for (; ; Thread.sleep(200)) {
                try {
                    if (isOwnedByCurrentThread()) release();
                    else client.delete().forPath(node);
                    return;
                } catch (KeeperException.NoNodeException gone) {
                    return;
                } catch (Exception error) {
                    System.err.println("cannot release " + node + ": " + error);
                }
            }
        }
    }
}
