import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.barriers.DistributedBarrier;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.*;
import org.apache.curator.retry.RetryForever;

/** Curator HOSTS: calls a recipe for each line of its input, and prints the result. */
public class Curator {
    public static void main(String[] arguments) throws Exception {
        var client = connect(arguments[0]);
        var latch = new LeaderLatch(client, "/election", "java");
        var barrier = new DistributedBarrier(client, "/barrier");
        InterProcessLock lock = null;

        for (var input = new Scanner(System.in); input.hasNext(); ) {
            Object result = "done";
            switch (input.next()) {
                case "mutex" -> lock = new InterProcessMutex(client, "/mutex");
                case "writer" -> lock = new InterProcessReadWriteLock(client, "/writer").writeLock();
                case "reader" -> lock = new InterProcessReadWriteLock(client, "/reader").readLock();
                case "semaphore" -> lock = new InterProcessSemaphoreMutex(client, "/semaphore");
                case "acquire" -> result = lock.acquire(input.nextInt(), TimeUnit.SECONDS);
                case "release" -> lock.release();
                case "stand" -> latch.start();
                case "lead" -> result = latch.await(input.nextInt(), TimeUnit.SECONDS);
                case "leader" -> result = latch.getLeader().getId();
                case "resign" -> latch.close();
                case "close" -> barrier.setBarrier();
                case "open" -> barrier.removeBarrier();
                case "wait" -> result = barrier.waitOnBarrier(input.nextInt(), TimeUnit.SECONDS);
                case "measure" -> result = handOversPerSecond(arguments[0], input.nextInt(), input.nextInt());
                default -> throw new IllegalArgumentException();
            }
            System.out.println(result);
        }
        System.exit(0);
    }

    static CuratorFramework connect(String hosts) throws InterruptedException {
        var client = CuratorFrameworkFactory.newClient(hosts, new RetryForever(100));
        client.start();
        client.blockUntilConnected();
        return client;
    }

    /** Measures as `quorate bench lock` does. */
    static long handOversPerSecond(String hosts, int waiters, int seconds) throws Exception {
        var clients = new CuratorFramework[waiters + 1];
        for (int i = 0; i < clients.length; i++) clients[i] = connect(hosts);

        long start = System.nanoTime() + seconds * 1_000_000_000L, end = start + seconds * 1_000_000_000L;
        var count = new AtomicLong();
        var threads = new Thread[clients.length];
        for (int i = 0; i < clients.length; i++) {
            var lock = new InterProcessMutex(clients[i], "/measured");
            threads[i] = new Thread(() -> {
                try {
                    while (System.nanoTime() < end) {
                        lock.acquire();
                        long now = System.nanoTime();
                        if (now >= start && now < end) count.incrementAndGet();
                        lock.release();
                    }
                } catch (Exception error) {
                    error.printStackTrace();
                    System.exit(1);
                }
            });
            threads[i].start();
        }
        for (var thread : threads) thread.join();
        return count.get() / seconds;
    }
}
