import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;

/** Three sessions that contend for locks on new paths. Curator expects some of its requests to fail in each round. */
class Locks {
    public static void main(String[] args) throws Exception {
        var contenders = new Thread[3];
        for (int i = 0; i < contenders.length; i++) {
            var client = CuratorFrameworkFactory.newClient(args[0], new RetryForever(100));
            contenders[i] = new Thread(() -> contend(client));
            contenders[i].start();
        }
        for (var contender : contenders) contender.join();
    }

    private static void contend(CuratorFramework client) {
        try (client) {
            client.start();
            for (int round = 0; round < 20; round++) {
                var mutex = new InterProcessMutex(client, "/locks/job" + round);
                mutex.acquire();
                client.create().orSetData().forPath("/result", new byte[0]);
                mutex.release();
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
